// A store for the tests of applications. It runs IDEM as the server does, with a clock that only `advance` moves.
"use strict";

const validate = require("./validate.js");

const { RESULT_BYTES_MAX } = validate;
/** The least and the most arguments after each action. */
const ARITIES = new Map([["BEGIN", [3, 7]], ["COMPLETE", [3, 3]], ["ABORT", [2, 2]], ["EXTEND", [4, 4]], ["INSPECT", [0, 0]]]);
const WRONG_ARITY = "wrong number of arguments for IDEM";

function refuse(text) {
  throw Object.assign(new Error(`ERR ${text}`), { name: "ReplyError" });
}

function milliseconds(name, word, max) {
  if (word === undefined) refuse(WRONG_ARITY);
  if (/^[1-9]\d*$/.test(word) && Number(word) <= max) return Number(word);
  refuse(`value is not an integer or out of range: ${name} is 1 to ${max}`);
}

/** All words are Latin-1 strings, which hold any bytes and compare by value. */
const toWord = (argument) => Buffer.from(argument).toString("latin1");
const toReply = (value) => (Array.isArray(value) ? value.map(toReply) : typeof value === "string" ? Buffer.from(value, "latin1") : value);

class MemoryStore {
  /** Each record is `{ fingerprint, owner, deadline, holdUntil, result }`. */
  #records = new Map();
  #now = Date.now();
  #ttlMsMax;

  constructor(options = {}) {
    const { maxRetentionMs } = validate.withDefaults(options, { maxRetentionMs: validate.WEEK_MS });
    this.#ttlMsMax = validate.integer("maxRetentionMs", maxRetentionMs, 1, 90 * validate.DAY_MS);
  }

  advance(ms) {
    this.#now += validate.integer("ms", ms, 0, Number.MAX_SAFE_INTEGER - this.#now);
    for (const [key, { deadline }] of this.#records) if (this.#now >= deadline) this.#records.delete(key);
  }

  async send(command) {
    const [name, key, word, ...args] = command.map(toWord);
    if (name?.toUpperCase() !== "IDEM") refuse("unknown command; a MemoryStore runs only IDEM");
    const action = word?.toUpperCase();
    const [min, max] = ARITIES.get(action) ?? refuse("unknown action; expected BEGIN, COMPLETE, ABORT, EXTEND or INSPECT");
    if (args.length < min || args.length > max) refuse(WRONG_ARITY);
    const record = this.#records.get(key);
    if (action === "INSPECT") return record ? toReply(this.#inspect(record)) : null;

    const [fingerprint, owner, ...rest] = args;
    for (const [field, { length }] of Object.entries({ fingerprint, owner })) if (length < 1 || length > 128) refuse(`${field} must have 1 to 128 bytes`);
    if (action === "BEGIN") return toReply(this.#begin(key, fingerprint, owner, this.#beginOptions(...rest)));
    const own = record?.fingerprint === fingerprint && record.owner === owner ? record : undefined;
    const pending = own?.result === undefined ? own : undefined;
    if (action === "EXTEND") return Number(this.#extend(pending, ...rest));
    if (action === "ABORT") return Number(pending !== undefined && this.#records.delete(key));
    if (rest[0].length > RESULT_BYTES_MAX) refuse(`result must have at most ${RESULT_BYTES_MAX} bytes`);
    if (pending) Object.assign(pending, { result: rest[0], holdUntil: undefined });
    return Number(own?.result === rest[0]);
  }

  #beginOptions(ttl, ...words) {
    const options = { ttlMs: milliseconds("ttl_ms", ttl, this.#ttlMsMax) };
    while (words.length > 0) {
      const name = words.shift().toUpperCase();
      if (!["HOLD", "RETRYABLE", "FENCE"].includes(name) || name in options) refuse("syntax error; expected HOLD hold_ms, RETRYABLE or FENCE, each once");
      options[name] = name === "HOLD" ? milliseconds("hold_ms", words.shift(), options.ttlMs) : true;
    }
    return options;
  }

  #begin(key, fingerprint, owner, { ttlMs, HOLD: holdMs, RETRYABLE: isRetryable, FENCE: wantsFence }) {
    const record = this.#records.get(key);
    const acquired = wantsFence ? ["acquired", String(this.#now)] : ["acquired"];
    if (!record) {
      this.#records.set(key, { fingerprint, owner, deadline: this.#now + ttlMs, holdUntil: holdMs && this.#now + holdMs });
      return acquired;
    }
    if (record.fingerprint !== fingerprint) return ["conflict"];
    if (record.result !== undefined) return ["completed", record.result];
    if (this.#now >= record.holdUntil) return holdMs ? ["abandoned", record.owner, String(record.holdUntil)] : ["pending"];
    return isRetryable && record.owner === owner ? acquired : ["pending"];
  }

  #extend(record, word, time) {
    const kind = word.toLowerCase();
    if (kind !== "hold" && kind !== "ttl") refuse("syntax error; expected HOLD hold_ms or TTL ttl_ms");
    const end = this.#now + milliseconds(`${kind}_ms`, time, this.#ttlMsMax);
    if (!record) return false;
    if (kind === "ttl") record.deadline = Math.max(record.deadline, end);
    else if (this.#now >= record.holdUntil || end > record.deadline) return false;
    else record.holdUntil &&= Math.max(record.holdUntil, end);
    return true;
  }

  #inspect({ fingerprint, owner, deadline, holdUntil, result }) {
    const state = result === undefined ? "pending" : "completed";
    const fields = { state, fingerprint, owner, deadline_ms: deadline, ttl_ms: deadline - this.#now, result_bytes: result?.length ?? 0 };
    return Object.entries(holdUntil ? { ...fields, hold_until_ms: holdUntil } : fields).flat();
  }
}

module.exports = { MemoryStore };
