// Runs work once per key. index.d.ts documents the API.
//
// A record is `{ key, fingerprint, retentionMs, holdMs, renewForMs, isKept, ageMs, repeatForMs, wantsFence, label }`.
// An attempt is a record with an owner.
// A call is `{ key, work, options, isOperation, returnsValue }`, as the application has made it.
"use strict";

const { ageSince } = require("./age.js");
const { callInTime } = require("./callback.js");
const { Confirmer, RESOLUTIONS_MAX, warnDropped } = require("./confirmer.js");
const { derive } = require("./digest.js");
const { Encryption } = require("./encryption.js");
const {
  AbandonedError, CallbackFailed, ConflictError, HoldLostError, IdemError, InvalidError, NoEffect, NoEffectError, PendingError, StoreError,
  SupersededError, UnconfirmedError, UndecodableError, UnstorableError, unavailable, withKey,
} = require("./errors.js");
const { Hold } = require("./hold.js");
const { JSON_CODEC } = require("./json.js");
const { makeLabel } = require("./label.js");
const { countExits, isFromInnerCall, noteExit } = require("./nesting.js");
const { sweepAll } = require("./sweep.js");
const { nameSpan, traceIdOf, traced } = require("./tracing.js");
const validate = require("./validate.js");

/** The server writes no new record under a longer key. */
const KEY_BYTES_MAX = 4096;
const HOLD_MS = 60_000;
const RENEW_FOR_MS = 15 * 60_000;

const DEFAULTS = {
  prefix: undefined,
  holdMs: undefined,
  renewForMs: undefined,
  retentionMs: validate.DAY_MS,
  maxRetentionMs: validate.WEEK_MS,
  keepUnresolved: true,
  abortOnError: false,
  repeatable: false,
  repeatForMs: undefined,
  retryForMs: undefined,
  waitMs: 0,
  confirmForMs: 30_000,
  codec: JSON_CODEC,
  keyRing: undefined,
  keyFile: undefined,
  allowPlaintext: false,
  onOutcome: () => {},
};

/** The options of a call that have no default in the executor. `holdMs` and `repeatForMs` get theirs later, because they depend on other options. */
const CALL_DEFAULTS = {
  fingerprint: "-",
  name: "",
  note: "",
  createdAt: undefined,
  resolveAbandoned: undefined,
  noEffectFor: [],
  holdMs: undefined,
  repeatForMs: undefined,
};

const OUTCOME_ERRORS = { pending: PendingError, abandoned: AbandonedError, conflict: ConflictError };

/** Returns the value of an outcome, or throws. */
function valueOf({ outcome, ...details }) {
  if (outcome === "executed" || outcome === "replayed") return details.value;
  throw new OUTCOME_ERRORS[outcome](details);
}

/** Returns the members that an attempt and a resolver share. */
const operationOf = (key, fullKey) => ({ key, derive: (name) => derive(name, fullKey) });

class Executor {
  #settings;
  #callDefaults;
  #confirmer;
  #encryption;

  constructor(store, options) {
    const settings = validate.withDefaults(options, DEFAULTS);
    validate.duration("confirmForMs", settings.confirmForMs);
    validate.type("keepUnresolved", settings.keepUnresolved, "boolean");
    validate.type("codec.encode", settings.codec?.encode, "function");
    validate.type("codec.decode", settings.codec?.decode, "function");
    this.#settings = {
      ...settings,
      prefix: validate.bytes("prefix", settings.prefix, KEY_BYTES_MAX, "pass a prefix that only this executor uses"),
      onOutcome: validate.hook("onOutcome", settings.onOutcome),
    };
    const { renewForMs, retentionMs, abortOnError, repeatable } = settings;
    this.#callDefaults = { ...CALL_DEFAULTS, renewForMs, retentionMs, abortOnError, repeatable };
    this.#callOptions({ holdMs: settings.holdMs, repeatForMs: settings.repeatForMs });
    this.#confirmer = new Confirmer(store, settings);
    this.#encryption = new Encryption(settings, settings.confirmForMs);
  }

  get unconfirmed() {
    return this.#confirmer.waiting;
  }

  idle() {
    return this.#confirmer.idle();
  }

  runOnce(key, work, options = {}) {
    return this.#call({ key, work, options, isOperation: false, returnsValue: true });
  }

  executeOnce(key, work, options = {}) {
    return this.#call({ key, work, options, isOperation: false, returnsValue: false });
  }

  runOperation(key, work, options = {}) {
    return this.#call({ key, work, options, isOperation: true, returnsValue: true });
  }

  executeOperation(key, work, options = {}) {
    return this.#call({ key, work, options, isOperation: true, returnsValue: false });
  }

  async *sweep(name, resolveAbandoned, options = {}) {
    makeLabel(name, "");
    validate.type("resolveAbandoned", resolveAbandoned, "function");
    const { prefix, retentionMs, onOutcome } = this.#settings;
    const { repeatForMs } = validate.withDefaults(options, { repeatForMs: this.#settings.repeatForMs });
    const settle = async (key, { key: fullKey, fingerprint, owner, since }) => {
      const record = await this.#encryption.withCurrentKey({ key: fullKey, fingerprint, retentionMs });
      const settled = await this.#settle(record, { ...operationOf(key, fullKey), owner, since, forgotten: false }, resolveAbandoned);
      if (settled.action === "complete") onOutcome("resolved");
      return settled;
    };
    yield* sweepAll({
      confirmer: this.#confirmer,
      prefix,
      name,
      acceptsRing: (ringId) => this.#encryption.acceptsRing(ringId),
      repeatForMs: validate.repeatFor({ repeatable: true, repeatForMs }),
      settle,
    });
  }

  async #call(call) {
    try {
      const result = await this.#confirmer.track(traced("idem_execute_once", (span) => this.#execute(call, span)));
      this.#settings.onOutcome(result.outcome);
      // Only the metrics and the span tell a resolver's result from a replay.
      if (result.outcome === "resolved") result.outcome = "replayed";
      return call.returnsValue ? valueOf(result) : result;
    } catch (failure) {
      const error = failure instanceof CallbackFailed ? failure.error : this.#addKey(failure, call.key);
      noteExit(error);
      throw error;
    }
  }

  #addKey(error, key) {
    const isKey = typeof key === "string" || key instanceof Uint8Array;
    if (!isKey || !(error instanceof IdemError)) return error;
    return withKey(error, key, Buffer.concat([this.#settings.prefix, Buffer.from(key).subarray(0, KEY_BYTES_MAX)]));
  }

  async #execute(call, span) {
    const { key, work, isOperation } = call;
    const { abortOnError, noEffectFor, resolveAbandoned, terms } = this.#callOptions(call.options, traceIdOf(span));
    nameSpan(span, terms.label.name);
    validate.type("work", work, "function");
    const given = { ...terms, key: this.#fullKey(key), wantsFence: isOperation };
    const operation = operationOf(key, given.key);

    const [reply, record] = await this.#encryption.begin(given, (record) => this.#confirmer.begin(record).catch(unavailable));
    const { state, attempt, result, ...details } = resolveAbandoned ? await this.#resolve(record, reply, operation, resolveAbandoned) : reply;
    if (state === "completed") return { outcome: "replayed", value: await this.#decode(await this.#encryption.decrypt(record, result)) };
    if (state === "pending") return { outcome: state, retryAfterMs: record.holdMs };
    if (state !== "acquired") return { outcome: state, ...details };

    const run = async (signal) => work(isOperation ? { ...operation, fence: attempt.fence, signal } : { signal });
    const start = () => this.#run(attempt, run, { key, abortOnError, noEffectFor });
    const { value, stored, confirmEnd } = await this.#confirmer.startInTime(attempt, start, unavailable);
    // A plain value would hide a possible second effect, of which only this caller knows.
    if (!stored && call.returnsValue && (await this.#confirmer.isSuperseded(attempt, confirmEnd))) {
      this.#settings.onOutcome("superseded");
      throw new SupersededError({ value });
    }
    return { outcome: "executed", value, stored };
  }

  #fullKey(key) {
    const { prefix } = this.#settings;
    return Buffer.concat([prefix, validate.bytes("key", key, KEY_BYTES_MAX - prefix.length, "pass the id of the operation, as in String(order.id)")]);
  }

  /** `terms` is the record without its key. */
  #callOptions(options, traceId) {
    const { maxRetentionMs, keepUnresolved } = this.#settings;
    const call = validate.withDefaults(options, this.#callDefaults);
    const { abortOnError, noEffectFor, resolveAbandoned, repeatable, createdAt } = call;
    if (repeatable) call.repeatForMs ??= this.#settings.repeatForMs;
    const repeatForMs = validate.repeatFor({ repeatable, repeatForMs: call.repeatForMs, abortOnError, keepUnresolved });
    validate.type("abortOnError", abortOnError, "boolean");
    validate.errorClasses(noEffectFor);
    if (resolveAbandoned !== undefined) validate.type("resolveAbandoned", resolveAbandoned, "function");
    if (createdAt !== undefined && !keepUnresolved) throw new InvalidError("createdAt needs keepUnresolved");
    const ageMs = createdAt === undefined ? undefined : ageSince(createdAt);
    const fingerprint = validate.fingerprint(call.fingerprint);
    const { retentionMs, holdMs } = validate.times(call, this.#settings.holdMs ?? HOLD_MS, maxRetentionMs);
    const { renewForMs = Math.min(RENEW_FOR_MS, retentionMs - holdMs) } = call;
    validate.integer("renewForMs, which with holdMs must fit retentionMs,", renewForMs, 0, retentionMs - holdMs);
    const label = makeLabel(call.name, call.note, traceId);
    const terms = { fingerprint, retentionMs, holdMs, renewForMs, isKept: keepUnresolved, ageMs, repeatForMs, label };
    return { abortOnError, noEffectFor, resolveAbandoned, terms };
  }

  /** Returns the first reply that is not `abandoned`, or the one that the resolver leaves undecided. A value that it stores has the state `resolved`. */
  async #resolve(record, firstReply, operation, resolveAbandoned) {
    let reply = firstReply;
    for (let resolutions = 0; reply.state === "abandoned" && resolutions < RESOLUTIONS_MAX; resolutions++) {
      const { owner, since, forgotten } = reply;
      const { action, value } = await this.#settle(record, { ...operation, owner, since, forgotten }, resolveAbandoned);
      if (action === "unknown") break;
      if (action === "complete") return { state: "resolved", value };
      if (action === "runAgain") await this.#confirmer.abortAbandoned(record, owner, () => this.#settings.onOutcome("run_again"));
      reply = await this.#confirmer.begin(record).catch(unavailable);
    }
    return reply;
  }

  /**
   * Asks the resolver about one abandoned attempt, and stores the value of a "complete". Returns the resolver's action and that value.
   * The action is "none" if another caller has resolved the attempt first.
   */
  async #settle(record, abandoned, resolveAbandoned) {
    const current = await this.#confirmer.inspectAbandoned(record, abandoned.owner).catch(unavailable);
    if (!current) return { action: "none" };
    const resolution = await this.#decide({ ...abandoned, createdAt: current.createdAt, ...current.label }, resolveAbandoned);
    if (resolution.action !== "complete") return { action: resolution.action };
    const { result, value } = await this.#encode(record, resolution.value);
    const isStored = await this.#confirmer.completeAbandoned(record, abandoned.owner, result).catch((cause) => {
      throw cause.isFinal ? new UnstorableError({ cause, value: resolution.value }) : new StoreError({ cause });
    });
    return isStored ? { action: "complete", value } : { action: "none" };
  }

  async #decide(abandoned, resolveAbandoned) {
    const resolution = await Promise.try(resolveAbandoned, abandoned).catch((error) => {
      throw new CallbackFailed("abandoned", error);
    });
    const action = validate.action(resolution);
    // A stored result is final, so a misspelled field must not store null.
    if (action === "complete" && !("value" in resolution)) throw new InvalidError('resolveAbandoned must return a `value` with the action "complete"');
    return resolution;
  }

  async #run(attempt, work, { key, abortOnError, noEffectFor }) {
    const hold = new Hold(this.#confirmer, attempt, (error) => this.#addKey(error, key));
    const exitsBeforeWork = countExits();
    // JavaScript cannot stop the work, so the call waits for it even after the signal. Only then can it report a second run.
    return work(hold.signal)
      .finally(() => hold.end())
      .then(
        (value) => this.#complete(attempt, value),
        (error) => this.#fail(attempt, error, { hold, exitsBeforeWork, abortOnError, noEffectFor }),
      );
  }

  /** Frees the key if the work's error allows that, and throws the error for the caller. */
  async #fail(attempt, error, { hold, exitsBeforeWork, abortOnError, noEffectFor }) {
    if (hold.isLost) {
      // A resolver may already be deciding about the record, so no ABORT follows.
      warnDropped(attempt, "the work lost its hold");
      const isSignal = hold.signal.aborted && error === hold.signal.reason;
      throw new HoldLostError({ cause: isSignal ? error.cause : error });
    }
    const isListed = [NoEffect, ...noEffectFor].some((listed) => error instanceof listed);
    const hadNoEffect = isListed && !isFromInnerCall(error, exitsBeforeWork);
    if (hadNoEffect && attempt.isTakeover) throw new NoEffectError({ cause: error, isRepeat: true });
    if ((hadNoEffect || abortOnError) && (await this.#confirmer.abort(attempt))) this.#settings.onOutcome("aborted");
    throw hadNoEffect && error instanceof NoEffect ? new NoEffectError({ cause: error }) : new CallbackFailed("work", error);
  }

  async #complete(attempt, original) {
    const { result, value } = await this.#encode(attempt, original);
    const confirmEnd = performance.now() + this.#settings.confirmForMs;
    const stored = await this.#confirmer.complete(attempt, result).catch((cause) => {
      throw cause.isFinal ? new UnstorableError({ cause, value }) : new UnconfirmedError({ cause, value });
    });
    return { value, stored, confirmEnd };
  }

  #callInTime(name, callback) {
    return callInTime(name, this.#settings.confirmForMs, callback);
  }

  /** Also decodes the result, so that the first call returns the same value as a replay. */
  async #encode(record, value) {
    const { codec } = this.#settings;
    try {
      const encoded = await this.#callInTime("codec.encode", () => codec.encode(value));
      // `Buffer.from` would turn an array of anything into zeros.
      if (typeof encoded !== "string" && !(encoded instanceof Uint8Array)) throw new InvalidError("codec.encode must return a string or a Uint8Array");
      const result = this.#encryption.encrypt(record, Buffer.from(encoded));
      validate.integer("the size in bytes", result.length, 0, validate.RESULT_BYTES_MAX);
      return { result, value: await this.#callInTime("codec.decode", () => codec.decode(Buffer.from(encoded))) };
    } catch (cause) {
      throw new UnstorableError({ cause, value });
    }
  }

  async #decode(result) {
    try {
      return await this.#callInTime("codec.decode", () => this.#settings.codec.decode(result));
    } catch (cause) {
      throw new UndecodableError({ cause });
    }
  }
}

module.exports = { Executor };
