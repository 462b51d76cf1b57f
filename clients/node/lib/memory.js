// A store for the tests of applications. It runs IDEM and IDEMSCAN as the server does, with a clock that only `advance` moves.
// It has no horizon, because it loses no record before its deadline.
"use strict";

const { ReplyError } = require("./connection.js");
const { shareClass } = require("./copies.js");
const { toRegExp } = require("./glob.js");
const { LABEL_BYTES_MAX } = require("./label.js");
const { FORGOTTEN_SUFFIX } = require("./marks.js");
const validate = require("./validate.js");

const { RESULT_BYTES_MAX } = validate;
/** The least and the most arguments after each action. */
const ARITIES = new Map([["BEGIN", [3, 17]], ["COMPLETE", [3, 3]], ["ABORT", [2, 2]], ["EXTEND", [4, 4]], ["INSPECT", [0, 0]]]);
const WRONG_ARITY = "wrong number of arguments for IDEM";
/** The deadline of a kept record, and the greatest age. */
const TIME_MS_MAX = 2 ** 48 - 1;
const OWNER_BYTES_MAX = 128;
const BEGIN_OPTIONS = ["HOLD", "KEEP", "SLIDING", "AGE", "REPEAT", "RETRYABLE", "FENCE", "NAME", "NOTE"];
/** A sliding deadline is this much later than it must be, so that retries move it at most this often. */
const SLIDE_MS = 3_600_000;
/** The methods for assertIdempotent. The package does not export these symbols, and no command reaches them. */
const LIST = Symbol.for("idemd.MemoryStore.list");
const REMOVE = Symbol.for("idemd.MemoryStore.remove");

function refuse(text) {
  throw new ReplyError(`ERR ${text}`);
}

function milliseconds(name, word, max, min = 1) {
  if (word === undefined) refuse(WRONG_ARITY);
  if (/^(0|[1-9]\d*)$/.test(word) && Number(word) >= min && Number(word) <= max) return Number(word);
  refuse(`value is not an integer or out of range: ${name} is ${min} to ${max}`);
}

/** All words are Latin-1 strings, which hold any bytes and compare by value. */
const toWord = (argument) => Buffer.from(argument).toString("latin1");
const toReply = (value) => (Array.isArray(value) ? value.map(toReply) : typeof value === "string" ? Buffer.from(value, "latin1") : value);

const abandoned = ({ owner, holdUntil }) => ["abandoned", owner, String(holdUntil)];

class MemoryStore {
  /**
   * Each record is `{ fingerprint, owner, deadline, holdUntil, name, note, result }`. A pending record with KEEP adds `kept`,
   * which is `{ ttlMs, created, followsRelease, isSliding }`. After ABORT, it can stay with `isReleased`, which only the next BEGIN sees.
   */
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

  clear() {
    this.#records.clear();
  }

  async send(command) {
    const [name, key, word, ...args] = command.map(toWord);
    if (name?.toUpperCase() === "IDEMSCAN") return toReply(this.#scan(...command.slice(1).map(toWord)));
    if (name?.toUpperCase() !== "IDEM") refuse("unknown command; a MemoryStore runs only IDEM and IDEMSCAN");
    const action = word?.toUpperCase();
    const [min, max] = ARITIES.get(action) ?? refuse("unknown action; expected BEGIN, COMPLETE, ABORT, EXTEND or INSPECT");
    if (args.length < min || args.length > max) refuse(WRONG_ARITY);
    const record = this.#live(key);
    if (action === "INSPECT") return record ? toReply(this.#inspect(record)) : null;

    const [fingerprint, owner, ...rest] = args;
    for (const [field, { length }] of Object.entries({ fingerprint, owner })) if (length < 1 || length > 128) refuse(`${field} must have 1 to 128 bytes`);
    if (action === "BEGIN" && key.length > 4096) refuse("a new key must have at most 4096 bytes");
    if (action === "BEGIN") return toReply(this.#begin(key, fingerprint, owner, this.#beginOptions(...rest)));
    const own = record?.fingerprint === fingerprint && record.owner === owner ? record : undefined;
    const pending = own?.result === undefined ? own : undefined;
    if (action === "EXTEND") return Number(this.#extend(pending, ...rest));
    if (action === "ABORT") return Number(this.#abort(key, pending));
    if (rest[0].length > RESULT_BYTES_MAX) refuse(`result must have at most ${RESULT_BYTES_MAX} bytes`);
    if (pending) this.#complete(pending, rest[0]);
    return Number(own?.result === rest[0]);
  }

  /** Returns the `{ key, owner }` of each record. */
  [LIST]() {
    return [...this.#records].filter(([key]) => this.#live(key)).map(([key, { owner }]) => ({ key, owner }));
  }

  [REMOVE](key) {
    this.#records.delete(key);
  }

  #live(key) {
    const record = this.#records.get(key);
    return record?.isReleased ? undefined : record;
  }

  /** The first page has all records, so COUNT changes nothing. */
  #scan(cursor, ...words) {
    if (cursor === undefined) refuse("wrong number of arguments for IDEMSCAN");
    if (!/^\d+$/.test(cursor)) refuse("invalid cursor");
    const options = { MATCH: "*" };
    while (words.length > 0) {
      const name = words.shift().toUpperCase();
      if (name === "ABANDONED") options.ABANDONED = true;
      else if (["MATCH", "NAME", "COUNT"].includes(name) && words.length > 0) options[name] = words.shift();
      else refuse("syntax error; expected MATCH pattern, NAME name, COUNT count or ABANDONED");
    }
    const pattern = toRegExp(options.MATCH);
    const found = [...this.#records].filter(([key, { name, holdUntil, result }]) => {
      if (!this.#live(key) || result !== undefined || !pattern.test(key)) return false;
      return (options.NAME ?? name) === name && (!options.ABANDONED || this.#now >= holdUntil);
    });
    return ["0", found.map(([key, record]) => ["key", key, ...this.#inspect(record)])];
  }

  #beginOptions(ttl, ...words) {
    const options = { ttlMs: milliseconds("ttl_ms", ttl, this.#ttlMsMax) };
    while (words.length > 0) {
      const name = words.shift().toUpperCase();
      if (!BEGIN_OPTIONS.includes(name) || name in options) {
        refuse("syntax error; expected HOLD hold_ms, KEEP, SLIDING, AGE age_ms, REPEAT repeat_ms, RETRYABLE, FENCE, NAME name or NOTE note, each once");
      }
      if (name === "HOLD") options.HOLD = milliseconds("hold_ms", words.shift(), options.ttlMs);
      else if (name === "AGE") options.AGE = milliseconds("age_ms", words.shift(), TIME_MS_MAX, 0);
      else if (name === "REPEAT") options.REPEAT = milliseconds("repeat_ms", words.shift(), TIME_MS_MAX);
      else if (name === "NAME" || name === "NOTE") options[name] = words.shift() ?? refuse(WRONG_ARITY);
      else options[name] = true;
    }
    if (options.KEEP && !options.HOLD) refuse("syntax error; KEEP needs HOLD");
    if ("AGE" in options && !options.KEEP) refuse("syntax error; AGE needs KEEP");
    if (options.REPEAT && !options.KEEP) refuse("syntax error; REPEAT needs KEEP");
    if (options.SLIDING && !options.KEEP) refuse("syntax error; SLIDING needs KEEP");
    const { NAME: name = "", NOTE: note = "" } = options;
    if (name.length + note.length > LABEL_BYTES_MAX) refuse(`name and note must have at most ${LABEL_BYTES_MAX} bytes together`);
    return { ...options, label: { name, note } };
  }

  #begin(key, fingerprint, owner, options) {
    const record = this.#live(key);
    if (!record) return this.#create(key, fingerprint, owner, options);
    if (record.fingerprint !== fingerprint) return ["conflict"];
    if (record.result !== undefined) return ["completed", record.result];
    if (record.kept?.isSliding && this.#keptDeadline(record.kept) - SLIDE_MS > record.deadline) record.deadline = this.#keptDeadline(record.kept);
    if (this.#now >= record.holdUntil) return options.HOLD ? this.#repeatOrReport(record, owner, options) : ["pending"];
    return options.RETRYABLE && record.owner === owner ? this.#acquired(options) : ["pending"];
  }

  /** Answers a BEGIN that has found an abandoned record. */
  #repeatOrReport(record, owner, options) {
    const { ttlMs, HOLD: holdMs, AGE: ageMs = 0, REPEAT: repeatMs = 0 } = options;
    const created = Math.min(Math.max(this.#now - ageMs, 0), record.kept?.created ?? Infinity);
    if (this.#now - created >= repeatMs) return abandoned(record);
    const kept = { ttlMs, created, followsRelease: true, isSliding: options.SLIDING };
    Object.assign(record, { owner, holdUntil: this.#now + holdMs, deadline: this.#keptDeadline(kept), kept, ...options.label });
    return this.#acquired(options);
  }

  #keptDeadline({ ttlMs, isSliding }) {
    return isSliding ? this.#now + Math.max(ttlMs, validate.WEEK_MS) + SLIDE_MS : TIME_MS_MAX;
  }

  #create(key, fingerprint, owner, options) {
    const { ttlMs, HOLD: holdMs, KEEP: isKept, AGE: ageMs = 0 } = options;
    const released = this.#records.get(key);
    const record = { fingerprint, owner, deadline: this.#now + ttlMs, holdUntil: holdMs && this.#now + holdMs, ...options.label };
    this.#records.set(key, record);
    if (!isKept) return this.#acquired(options);

    const created = Math.min(Math.max(this.#now - ageMs, 0), released?.kept.created ?? Infinity);
    record.kept = { ttlMs, created, followsRelease: released !== undefined };
    const isInDoubt = ageMs * 10 > ttlMs * 9 && released?.fingerprint !== fingerprint;
    if (isInDoubt) {
      record.owner = owner.slice(0, OWNER_BYTES_MAX - FORGOTTEN_SUFFIX.length) + FORGOTTEN_SUFFIX;
      record.holdUntil = this.#now;
      return abandoned(record);
    }
    record.kept.isSliding = options.SLIDING;
    record.deadline = this.#keptDeadline(record.kept);
    return this.#acquired(options);
  }

  #acquired({ FENCE: wantsFence }) {
    return wantsFence ? ["acquired", String(this.#now)] : ["acquired"];
  }

  #complete(record, result) {
    if (record.kept) record.deadline = this.#now + record.kept.ttlMs;
    Object.assign(record, { result, holdUntil: undefined, kept: undefined, name: "", note: "" });
  }

  #abort(key, record) {
    if (!record) return false;
    const { kept, holdUntil } = record;
    if (kept && (this.#now >= holdUntil || kept.followsRelease)) Object.assign(record, { isReleased: true, deadline: this.#now + kept.ttlMs });
    else this.#records.delete(key);
    return true;
  }

  #extend(record, word, time) {
    const kind = word.toLowerCase();
    if (kind !== "hold" && kind !== "ttl") refuse("syntax error; expected HOLD hold_ms or TTL ttl_ms");
    const end = this.#now + milliseconds(`${kind}_ms`, time, this.#ttlMsMax);
    if (!record) return false;
    if (kind === "ttl" && record.kept) return true;
    if (kind === "ttl") record.deadline = Math.max(record.deadline, end);
    else if (this.#now >= record.holdUntil || end > record.deadline) return false;
    else record.holdUntil &&= Math.max(record.holdUntil, end);
    return true;
  }

  #inspect({ fingerprint, owner, deadline, holdUntil, kept, name, note, result }) {
    const state = result === undefined ? "pending" : "completed";
    const fields = { state, fingerprint, owner, deadline_ms: deadline, ttl_ms: deadline - this.#now, result_bytes: result?.length ?? 0 };
    if (holdUntil) fields.hold_until_ms = holdUntil;
    if (kept) fields.created_ms = kept.created;
    if (name) fields.name = name;
    if (note) fields.note = note;
    return Object.entries(fields).flat();
  }
}
shareClass("MemoryStore", MemoryStore);

module.exports = { LIST, MemoryStore, REMOVE };
