// Key files as editors and shells save them.
import assert from "node:assert/strict";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { InvalidError } from "idemd";
import { VECTORS, internal } from "./support.js";

const { keyRingOf } = internal("keyring.js");

for (const saved of VECTORS.encryption.saved_key_files) {
  test(`a key file is ${saved.error ? "refused" : "read"}: ${saved.name}`, () => {
    using directory = mkdtempDisposableSync(join(tmpdir(), "keys-"));
    const keyFile = join(directory.path, "keys");
    writeFileSync(keyFile, Buffer.from(saved.bytes, "hex"));
    if (!saved.error) return assert.deepEqual(keyRingOf({ keyFile }).fingerprintSecret, Buffer.alloc(32, 0xab));
    assert.throws(() => keyRingOf({ keyFile }), (error) => {
      assert.ok(error instanceof InvalidError && error.message.includes(keyFile), error);
      assert.match(error.message, new RegExp(saved.error));
      assert.doesNotMatch(inspect(error), /abab/);
      return true;
    });
  });
}
