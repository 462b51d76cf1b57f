// The options `keyRing` and `keyFile`. No error quotes the file, because any part of it can be a secret.
"use strict";

const { readFileSync } = require("node:fs");
const { InvalidError } = require("./errors.js");
const validate = require("./validate.js");

const isKeyId = (id) => typeof id === "string" && /^[!-~]{1,128}$/.test(id);
const isSecret = (secret) => secret instanceof Uint8Array && secret.length === 32;

/**
 * The byte order mark selects the encoding, and is no part of the text. Throws for invalid bytes.
 * @param {Buffer} bytes
 */
function decode(bytes) {
  const label = { fffe: "utf-16le", feff: "utf-16be" }[bytes.toString("hex", 0, 2)] ?? "utf-8";
  return new TextDecoder(label, { fatal: true }).decode(bytes);
}

function readKeyFile(path) {
  const refuse = (reason) => {
    throw new InvalidError(`keyFile ${path}: ${reason}`);
  };
  const secretOf = (name, hex) => (typeof hex === "string" && /^[0-9a-f]{64}$/i.test(hex) ? Buffer.from(hex, "hex") : refuse(`${name} must be 64 hexadecimal digits`));
  let file;
  try {
    file = JSON.parse(decode(readFileSync(path)));
  } catch (error) {
    if (error.code === "ERR_ENCODING_INVALID_ENCODED_DATA") refuse("the file has invalid bytes; save it as UTF-8");
    refuse(error.code ? `the file cannot be read (${error.code})` : "the file is not JSON");
  }
  const fingerprintSecret = secretOf("fingerprint_secret", file?.fingerprint_secret);
  if (!file.keys || typeof file.keys !== "object" || Array.isArray(file.keys)) refuse("keys must be an object");
  const secrets = new Map(Object.entries(file.keys).map(([id, hex]) => [id, hex === null ? "destroyed" : secretOf("each of keys", hex)]));
  if (![...secrets.keys()].every(isKeyId)) refuse("a key id must have 1 to 128 printable ASCII characters without spaces");
  const current = { id: file.current, secret: secrets.get(file.current) };
  if (!isSecret(current.secret)) refuse("current must name a key with a secret");
  return { fingerprintSecret, current: () => current, lookup: (id) => secrets.get(id) ?? "unavailable" };
}

/** Returns undefined if the options have no ring. */
function keyRingOf({ keyRing, keyFile }) {
  if (keyRing !== undefined && keyFile !== undefined) throw new InvalidError("pass either keyRing or keyFile");
  if (keyFile !== undefined) {
    validate.type("keyFile", keyFile, "string");
    return readKeyFile(keyFile);
  }
  if (keyRing === undefined) return undefined;
  for (const name of ["current", "lookup"]) validate.type(`keyRing.${name}`, keyRing?.[name], "function");
  if (!isSecret(keyRing.fingerprintSecret)) throw new InvalidError("keyRing.fingerprintSecret must be a Uint8Array of 32 bytes");
  return keyRing;
}

module.exports = { isKeyId, isSecret, keyRingOf };
