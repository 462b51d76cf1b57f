// Runs work once per key. index.d.ts documents the API.
"use strict";

const { callInTime } = require("./callback.js");
const { Settler, warnDropped } = require("./settler.js");
const { TIMED_OUT, within } = require("./timeout.js");
const validate = require("./validate.js");

const KEY_BYTES_MAX = 16 * 1024 * 1024;
const RESULT_BYTES_MAX = 4 * 1024 * 1024;
const HOLD_MS = 60_000;

function toJson(value) {
  // `() => charge` has not charged. JSON would store it as a finished operation with the value null.
  if (typeof value === "function") throw new TypeError("the work returned a function; call that function in the work");
  return JSON.stringify(value) ?? "null";
}

const DEFAULTS = {
  prefix: undefined,
  deployment: undefined,
  holdMs: undefined,
  retentionMs: validate.DAY_MS,
  maxRetentionMs: validate.WEEK_MS,
  abortOnError: false,
  resolveAbandoned: () => ({ action: "unknown" }),
  retryForMs: undefined,
  waitMs: 0,
  settleForMs: 30_000,
  commandTimeoutMs: 6000,
  codec: { encode: toJson, decode: (bytes) => JSON.parse(bytes.toString()) },
  onOutcome: () => {},
};

const MESSAGES = {
  pending: "another call is running the work, or a run has failed; retry later",
  abandoned: "the worker of this operation died or hangs; check whether its work took effect, then resolve it",
  conflict: "the key was used with another fingerprint; use a new key for new work",
  unavailable: "the store failed, and the work did not run; retry later",
  hold_lost: "the work did not finish within the hold and may still take effect",
  unsettled: "the work ran, but the store has not confirmed its value; retry later",
  undecodable: "the stored value cannot be decoded, and the work did not run; check the codec and the prefix",
};

class NotCompleted extends Error {
  name = "NotCompleted";

  constructor(code, { cause, value, ...details } = {}) {
    super(MESSAGES[code] + (cause ? ` (${cause.message})` : ""), cause ? { cause } : {});
    Object.assign(this, { code }, details);
    // Loggers print enumerable properties, and the value can be large or secret.
    Object.defineProperty(this, "value", { value });
  }
}

/** This class does not extend NotCompleted, because callers retry that error. */
class Unstorable extends Error {
  name = "Unstorable";

  constructor(value, cause) {
    super(`the work ran, but its value cannot be stored (${cause?.message}); fix the cause, and do not retry`, { cause });
    Object.defineProperty(this, "value", { value });
  }
}

function unavailable(cause) {
  throw new NotCompleted("unavailable", { cause });
}

class Executor {
  #settings;
  #settler;

  constructor(client, options) {
    const settings = validate.withDefaults(options, DEFAULTS);
    validate.duration("settleForMs", settings.settleForMs);
    validate.duration("commandTimeoutMs", settings.commandTimeoutMs);
    validate.type("codec.encode", settings.codec?.encode, "function");
    validate.type("codec.decode", settings.codec?.decode, "function");
    this.#settings = {
      ...settings,
      prefix: validate.bytes("prefix", settings.prefix, KEY_BYTES_MAX, "pass a prefix that only this executor uses"),
      onOutcome: validate.hook("onOutcome", settings.onOutcome),
    };
    this.#callOptions({ holdMs: settings.holdMs });
    this.#settler = new Settler(client, settings);
  }

  get settling() {
    return this.#settler.waiting;
  }

  idle() {
    return this.#settler.idle();
  }

  async runOnce(key, work, options) {
    const { outcome, ...details } = await this.executeOnce(key, work, options);
    if (outcome === "executed" || outcome === "replayed") return details.value;
    throw new NotCompleted(outcome, details);
  }

  async executeOnce(key, work, options = {}) {
    const result = await this.#settler.track(this.#execute(key, work, this.#callOptions(options)));
    this.#settings.onOutcome(result.outcome);
    return result;
  }

  #callOptions(options) {
    const { holdMs, retentionMs, maxRetentionMs, abortOnError, resolveAbandoned } = this.#settings;
    const defaults = { fingerprint: "-", holdMs: undefined, retentionMs, abortOnError, resolveAbandoned };
    const call = validate.withDefaults(options, defaults);
    validate.type("abortOnError", call.abortOnError, "boolean");
    validate.type("resolveAbandoned", call.resolveAbandoned, "function");
    const fingerprint = validate.bytes("fingerprint", call.fingerprint, 128, "pass a digest, such as SHA-256");
    return { ...call, fingerprint, ...validate.times(call, holdMs ?? HOLD_MS, maxRetentionMs) };
  }

  async #execute(key, work, { abortOnError, resolveAbandoned, ...call }) {
    const { prefix } = this.#settings;
    validate.type("work", work, "function");
    const suffix = validate.bytes("key", key, KEY_BYTES_MAX - prefix.length, "pass the id of the operation, as in String(order.id)");
    const operation = { ...call, key: Buffer.concat([prefix, suffix]) };

    let reply = await this.#settler.begin(operation).catch(unavailable);
    if (reply.state === "abandoned") {
      const resolution = await this.#call("resolveAbandoned", () => resolveAbandoned({ key, owner: reply.owner, since: reply.since }));
      if (validate.action(resolution) !== "unknown") {
        // A stored result is final, so a misspelled field must not store null.
        if (resolution.action === "complete" && !("value" in resolution)) {
          throw new TypeError('resolveAbandoned must return a `value` with the action "complete"');
        }
        const result = resolution.action === "complete" ? (await this.#encode(resolution.value)).result : undefined;
        reply = await this.#settler.resolve(operation, reply.owner, result).catch(unavailable);
      }
    }
    const { state, ...details } = reply;
    if (state === "acquired") return this.#run(reply.attempt, work, abortOnError);
    if (state === "completed") return { outcome: "replayed", value: await this.#decode(reply.result) };
    return { outcome: state, ...details };
  }

  async #run(attempt, work, abortOnError) {
    const hold = new AbortController();
    const working = (async () => work({ signal: hold.signal }))();
    // JavaScript cannot stop the work. Its value is therefore stored even after the hold.
    const finishing = working.then(
      (value) => this.#complete(attempt, value),
      async (error) => {
        // After the hold, a resolver may already be deciding about the record.
        const isHeld = !hold.signal.aborted && performance.now() < attempt.holdEnd;
        if (abortOnError && isHeld && (await this.#settler.abort(attempt))) this.#settings.onOutcome("aborted");
        throw error;
      },
    );
    this.#settler.track(finishing).catch(() => {});
    if ((await within(attempt.holdEnd - performance.now(), Promise.allSettled([working]))) !== TIMED_OUT) return finishing;
    finishing.catch((error) => error instanceof Unstorable && warnDropped(error.cause?.message));
    hold.abort(new NotCompleted("hold_lost"));
    throw hold.signal.reason;
  }

  async #complete(attempt, original) {
    const { result, value } = await this.#encode(original);
    const stored = await this.#settler.complete(attempt, result).catch((cause) => {
      throw cause.isFinal ? new Unstorable(value, cause) : new NotCompleted("unsettled", { cause, value });
    });
    return { outcome: "executed", value, stored };
  }

  #call(name, callback) {
    return callInTime(name, this.#settings.settleForMs, callback);
  }

  /** Also decodes the result, so that the first call returns the same value as a replay. */
  async #encode(value) {
    const { codec } = this.#settings;
    try {
      const encoded = await this.#call("codec.encode", () => codec.encode(value));
      // `Buffer.from` would turn an array of anything into zeros.
      if (typeof encoded !== "string" && !(encoded instanceof Uint8Array)) throw new TypeError("codec.encode must return a string or a Uint8Array");
      const result = Buffer.from(encoded);
      validate.integer("the size in bytes", result.length, 0, RESULT_BYTES_MAX);
      return { result, value: await this.#call("codec.decode", () => codec.decode(Buffer.from(result))) };
    } catch (cause) {
      throw new Unstorable(value, cause);
    }
  }

  async #decode(result) {
    try {
      return await this.#call("codec.decode", () => this.#settings.codec.decode(result));
    } catch (cause) {
      throw new NotCompleted("undecodable", { cause });
    }
  }
}

module.exports = { Executor, NotCompleted, Unstorable };
