// Encrypts results and hides fingerprints. The executor and the middleware both use it. docs/internals/libraries.md has the format.
//
// Without a ring, it changes nothing, and only refuses an encrypted result.
"use strict";

const { createCipheriv, createDecipheriv, createHmac, hkdfSync, randomBytes } = require("node:crypto");
const { callInTime } = require("./callback.js");
const { InvalidError, KeyDestroyedError, KeyUnavailableError, UndecodableError } = require("./errors.js");
const { isKeyId, isSecret, keyRingOf } = require("./keyring.js");
const validate = require("./validate.js");

const MAGIC = Buffer.from("ff494445", "hex");
const VERSION = 1;
/** The magic, the version and the length of the key id. */
const ID_OFFSET = 6;
const SALT_BYTES = 32;
const TAG_BYTES = 16;
/** Each AES key encrypts only one result. */
const NONCE = Buffer.alloc(12);

function undecodable(reason) {
  throw new UndecodableError({ cause: new Error(reason) });
}

/** `header` is the bytes before the ciphertext, and ends with the salt. */
function startCipher(create, secret, header, { key, fingerprint }) {
  const aesKey = Buffer.from(hkdfSync("sha256", secret, header.subarray(-SALT_BYTES), "idemd result 1", 32));
  const fields = [header, key, Buffer.from(fingerprint)].flatMap((field) => {
    const length = Buffer.alloc(4);
    length.writeUInt32BE(field.length);
    return [length, field];
  });
  return create("aes-256-gcm", aesKey, NONCE, { authTagLength: TAG_BYTES }).setAAD(Buffer.concat(fields));
}

class Encryption {
  #ring;
  #allowPlaintext;
  #timeoutMs;

  /** `timeoutMs` limits each call of the ring. */
  constructor(settings, timeoutMs) {
    this.#ring = keyRingOf(settings);
    this.#allowPlaintext = settings.allowPlaintext;
    this.#timeoutMs = timeoutMs;
    validate.type("allowPlaintext", this.#allowPlaintext, "boolean");
    if (this.#allowPlaintext && !this.#ring) throw new InvalidError("allowPlaintext needs keyRing or keyFile");
  }

  /** The id of the ring in an owner's mark, or undefined without a ring. */
  get ringId() {
    return this.#ring && this.#hide("owner").slice(0, 8);
  }

  /**
   * Whether a call accepts a record whose owner has the mark of this ring, or of none.
   * @param {string | undefined} ringId
   */
  acceptsRing(ringId) {
    return ringId === this.ringId || (ringId === undefined && this.#allowPlaintext);
  }

  /** Returns `record` with the `encryptionKey` that `encrypt` needs. */
  async withCurrentKey(record) {
    return this.#ring ? { ...record, encryptionKey: await this.#currentKey(record.key) } : record;
  }

  /** Calls `send(record)` for BEGIN. Returns the reply, and the record with its stored `fingerprint` and its `encryptionKey`. */
  async begin(given, send) {
    if (!this.#ring) return [await send(given), given];
    const plain = await this.withCurrentKey(given);
    if (String(given.fingerprint) === "-") return [await send(plain), plain];
    const hidden = { ...plain, fingerprint: this.#hide(given.fingerprint) };
    const reply = await send(hidden);
    // During a migration, a record from before the ring has the plain fingerprint.
    if (reply.state === "conflict" && this.#allowPlaintext) return [await send(plain), plain];
    return [reply, hidden];
  }

  encrypt(record, result) {
    if (!this.#ring) return result;
    const { id, secret } = record.encryptionKey;
    const header = Buffer.concat([MAGIC, Buffer.from([VERSION, id.length]), Buffer.from(id), randomBytes(SALT_BYTES)]);
    const cipher = startCipher(createCipheriv, secret, header, record);
    return Buffer.concat([header, cipher.update(result), cipher.final(), cipher.getAuthTag()]);
  }

  async decrypt(record, stored) {
    const isEncrypted = stored.subarray(0, MAGIC.length).equals(MAGIC);
    if (!isEncrypted && (!this.#ring || this.#allowPlaintext)) return stored;
    if (!isEncrypted) undecodable("the result is not encrypted; set allowPlaintext during a migration");
    if (!this.#ring) undecodable("the result is encrypted; pass keyRing or keyFile");
    const idEnd = ID_OFFSET + stored[ID_OFFSET - 1];
    const [id, headerEnd] = [stored.toString("latin1", ID_OFFSET, idEnd), idEnd + SALT_BYTES];
    if (stored[MAGIC.length] !== VERSION || !isKeyId(id) || stored.length < headerEnd + TAG_BYTES) undecodable("the encrypted result is damaged, or has a newer format");
    const secret = await this.#ask("lookup", id, isSecret, `the key ${id}`);
    const decipher = startCipher(createDecipheriv, secret, stored.subarray(0, headerEnd), record).setAuthTag(stored.subarray(-TAG_BYTES));
    try {
      return Buffer.concat([decipher.update(stored.subarray(headerEnd, -TAG_BYTES)), decipher.final()]);
    } catch {
      undecodable(`the key ${id} does not decrypt the result; the secret is wrong, or the result was changed or moved`);
    }
  }

  #hide(fingerprint) {
    return createHmac("sha256", this.#ring.fingerprintSecret).update(fingerprint).digest("hex");
  }

  async #currentKey(fullKey) {
    const { id, secret } = await this.#ask("current", Buffer.from(fullKey), (key) => isKeyId(key?.id) && isSecret(key.secret), "the current key");
    // The ring may erase its own copy during the work.
    return { id, secret: Buffer.from(secret), ringId: this.ringId };
  }

  async #ask(method, argument, isValid, what) {
    const answer = await callInTime(`keyRing.${method}`, this.#timeoutMs, () => this.#ring[method](argument)).catch((cause) => {
      throw new KeyUnavailableError({ cause });
    });
    if (isValid(answer)) return answer;
    if (answer === "destroyed") throw new KeyDestroyedError({ cause: new Error(`${what} is destroyed`) });
    const reason = answer === "unavailable" ? `${what} is unavailable` : `keyRing.${method} returned no valid key; a secret has 32 bytes, and an id 1 to 128 printable characters`;
    throw new KeyUnavailableError({ cause: new Error(reason) });
  }
}

module.exports = { Encryption };
