// Runs work once per key. index.d.ts documents the API.
"use strict";

const { ageSince } = require("./age.js");
const { derive } = require("./digest.js");
const { InvalidError, WorkFailed } = require("./errors.js");
const { JSON_CODEC } = require("./json.js");
const { Runner, valueOf } = require("./runner.js");
const { Settler } = require("./settler.js");
const { traced } = require("./tracing.js");
const validate = require("./validate.js");

const KEY_BYTES_MAX = 16 * 1024 * 1024;
const HOLD_MS = 60_000;

const DEFAULTS = {
  prefix: undefined,
  holdMs: undefined,
  renewForMs: 0,
  retentionMs: validate.DAY_MS,
  maxRetentionMs: validate.WEEK_MS,
  keepUnresolved: true,
  abortOnError: false,
  repeatable: false,
  repeatForMs: undefined,
  resolveAbandoned: undefined,
  retryForMs: undefined,
  waitMs: 0,
  settleForMs: 30_000,
  codec: JSON_CODEC,
  keyRing: undefined,
  keyFile: undefined,
  allowPlaintext: false,
  onOutcome: () => {},
};

/** The executor's options that are the defaults of each call. */
const INHERITED = ["renewForMs", "retentionMs", "abortOnError", "repeatable", "resolveAbandoned"];

class Executor {
  #settings;
  #settler;
  #runner;

  constructor(store, options) {
    const settings = validate.withDefaults(options, DEFAULTS);
    validate.duration("settleForMs", settings.settleForMs);
    validate.type("keepUnresolved", settings.keepUnresolved, "boolean");
    validate.type("codec.encode", settings.codec?.encode, "function");
    validate.type("codec.decode", settings.codec?.decode, "function");
    this.#settings = {
      ...settings,
      prefix: validate.bytes("prefix", settings.prefix, KEY_BYTES_MAX, "pass a prefix that only this executor uses"),
      onOutcome: validate.hook("onOutcome", settings.onOutcome),
    };
    this.#callOptions({ holdMs: settings.holdMs, repeatForMs: settings.repeatForMs });
    this.#settler = new Settler(store, settings);
    this.#runner = new Runner(this.#settler, settings);
  }

  get settling() {
    return this.#settler.waiting;
  }

  idle() {
    return this.#settler.idle();
  }

  runOnce(key, work, options) {
    return this.executeOnce(key, work, options).then(valueOf);
  }

  executeOnce(key, work, options = {}) {
    return this.#call(key, work, options, { isOperation: false });
  }

  runOperation(key, work, options) {
    return this.executeOperation(key, work, options).then(valueOf);
  }

  executeOperation(key, work, options = {}) {
    return this.#call(key, work, options, { isOperation: true });
  }

  async #call(key, work, options, { isOperation }) {
    const executing = traced("idem_execute_once", () => this.#execute(key, work, options, isOperation));
    const result = await this.#settler.track(executing).catch(WorkFailed.unwrap);
    this.#settings.onOutcome(result.outcome);
    return result;
  }

  async #execute(key, work, options, isOperation) {
    const { abortOnError, resolveAbandoned, ...call } = this.#callOptions(options);
    validate.type("work", work, "function");
    const record = { ...call, key: this.#fullKey(key), wantsFence: isOperation };
    const identity = { key, derive: (name) => derive(name, record.key) };
    const run = async (fence, signal) => work(isOperation ? { ...identity, fence, signal } : { signal });
    const resolve = resolveAbandoned && ((abandoned) => resolveAbandoned({ ...identity, ...abandoned }));
    const onAborted = () => this.#settings.onOutcome("aborted");
    return this.#runner.execute(record, run, { resolve, abortOnError, onAborted });
  }

  #fullKey(key) {
    const { prefix } = this.#settings;
    return Buffer.concat([prefix, validate.bytes("key", key, KEY_BYTES_MAX - prefix.length, "pass the id of the operation, as in String(order.id)")]);
  }

  #callOptions(options) {
    const { holdMs, maxRetentionMs, keepUnresolved } = this.#settings;
    const inherited = Object.fromEntries(INHERITED.map((name) => [name, this.#settings[name]]));
    const call = validate.withDefaults(options, { fingerprint: "-", createdAt: undefined, holdMs: undefined, repeatForMs: undefined, ...inherited });
    if (call.repeatable) call.repeatForMs ??= this.#settings.repeatForMs;
    const repeatForMs = validate.repeatFor({ ...call, keepUnresolved });
    validate.type("abortOnError", call.abortOnError, "boolean");
    if (call.resolveAbandoned !== undefined) validate.type("resolveAbandoned", call.resolveAbandoned, "function");
    if (call.createdAt !== undefined && !keepUnresolved) throw new InvalidError("createdAt needs keepUnresolved");
    const ageMs = call.createdAt === undefined ? undefined : ageSince(call.createdAt);
    const fingerprint = validate.fingerprint(call.fingerprint);
    const times = validate.times(call, holdMs ?? HOLD_MS, maxRetentionMs);
    validate.integer("renewForMs, which with holdMs must fit retentionMs,", call.renewForMs, 0, times.retentionMs - times.holdMs);
    return { ...call, fingerprint, ...times, isKept: keepUnresolved, ageMs, repeatForMs };
  }
}

module.exports = { Executor };
