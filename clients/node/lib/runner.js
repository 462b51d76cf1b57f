// Takes one record from BEGIN to COMPLETE.
//
// A record is `{ key, fingerprint, retentionMs, holdMs, renewForMs, isKept, ageMs, repeatForMs }`. An attempt is a record with an owner.
"use strict";

const { callInTime } = require("./callback.js");
const { Encryption } = require("./encryption.js");
const {
  AbandonedError, ConflictError, HoldLostError, InvalidError, NoEffect, NoEffectError, PendingError, StoreError, UndecodableError,
  UnsettledError, UnstorableError, WorkFailed,
} = require("./errors.js");
const { Hold } = require("./hold.js");
const { RESOLUTIONS_MAX, warnDropped } = require("./settler.js");
const validate = require("./validate.js");

const OUTCOME_ERRORS = { pending: PendingError, abandoned: AbandonedError, conflict: ConflictError };

function unavailable(cause) {
  throw new StoreError({ cause });
}

class Runner {
  #settler;
  #settings;
  #encryption;

  constructor(settler, settings) {
    this.#settler = settler;
    this.#settings = settings;
    this.#encryption = new Encryption(settings, settings.settleForMs);
  }

  /** Resolves to an outcome. */
  async execute(given, work, { resolve, abortOnError, onAborted }) {
    const [reply, record] = await this.#encryption.begin(given, (record) => this.#settler.begin(record).catch(unavailable));
    const { state, attempt, result, ...details } = resolve ? await this.#resolve(record, reply, resolve) : reply;
    if (state === "completed") return { outcome: "replayed", value: await this.#decode(await this.#encryption.decrypt(record, result)) };
    if (state === "pending") return { outcome: state, retryAfterMs: record.holdMs };
    if (state !== "acquired") return { outcome: state, ...details };

    const hold = new Hold(this.#settler, attempt);
    if (hold.isLost) {
      hold.end();
      await this.#settler.abort(attempt);
      unavailable(new Error("the reply to BEGIN arrived too late in the hold"));
    }
    return this.#run(attempt, hold, work, abortOnError, onAborted);
  }

  /** Returns the first reply that is not `abandoned`, or the one that `resolve` leaves undecided. */
  async #resolve(record, firstReply, resolve) {
    let reply = firstReply;
    for (let resolutions = 0; reply.state === "abandoned" && resolutions < RESOLUTIONS_MAX; resolutions++) {
      const { action, result } = await this.#decide(record, reply, resolve);
      if (action === "unknown") break;
      reply = await this.#settler.resolve(record, reply.owner, result).catch(unavailable);
    }
    return reply;
  }

  async #decide(record, { owner, since, forgotten }, resolve) {
    const abandoned = { owner, since, forgotten };
    const resolution = await this.#call("resolveAbandoned", () => resolve(abandoned)).catch((cause) => {
      // NoEffect would abort the call around this one.
      throw cause instanceof NoEffect ? new AbandonedError({ cause, ...abandoned }) : cause;
    });
    const action = validate.action(resolution);
    if (action !== "complete") return { action };
    // A stored result is final, so a misspelled field must not store null.
    if (!("value" in resolution)) throw new InvalidError('resolveAbandoned must return a `value` with the action "complete"');
    const { result } = await this.#encode(record, resolution.value);
    return { action, result };
  }

  async #run(attempt, hold, work, abortOnError, onAborted) {
    const working = work(attempt.fence, hold.signal).finally(() => hold.end());
    // JavaScript cannot stop the work. Its value is therefore stored even after the hold.
    const finishing = working.then(
      (value) => this.#complete(attempt, value),
      async (error) => {
        const hadNoEffect = error instanceof NoEffect;
        // After a lost hold, a resolver may already be deciding about the record.
        if ((hadNoEffect || (abortOnError && !hold.isLost)) && (await this.#settler.abort(attempt))) onAborted?.();
        throw hadNoEffect ? new NoEffectError({ cause: error }) : new WorkFailed(error);
      },
    );
    this.#settler.track(finishing).catch(() => {});
    if (await hold.outlasts(working)) return finishing;
    finishing.catch((error) => error instanceof UnstorableError && warnDropped(error.cause?.message));
    throw new HoldLostError({ cause: hold.signal.reason.cause });
  }

  async #complete(attempt, original) {
    const { result, value } = await this.#encode(attempt, original);
    const stored = await this.#settler.complete(attempt, result).catch((cause) => {
      throw cause.isFinal ? new UnstorableError({ cause, value }) : new UnsettledError({ cause, value });
    });
    return { outcome: "executed", value, stored };
  }

  #call(name, callback) {
    return callInTime(name, this.#settings.settleForMs, callback);
  }

  /** Also decodes the result, so that the first call returns the same value as a replay. */
  async #encode(record, value) {
    const { codec } = this.#settings;
    try {
      const encoded = await this.#call("codec.encode", () => codec.encode(value));
      // `Buffer.from` would turn an array of anything into zeros.
      if (typeof encoded !== "string" && !(encoded instanceof Uint8Array)) throw new InvalidError("codec.encode must return a string or a Uint8Array");
      const result = this.#encryption.encrypt(record, Buffer.from(encoded));
      validate.integer("the size in bytes", result.length, 0, validate.RESULT_BYTES_MAX);
      return { result, value: await this.#call("codec.decode", () => codec.decode(Buffer.from(encoded))) };
    } catch (cause) {
      throw new UnstorableError({ cause, value });
    }
  }

  async #decode(result) {
    try {
      return await this.#call("codec.decode", () => this.#settings.codec.decode(result));
    } catch (cause) {
      throw new UndecodableError({ cause });
    }
  }
}

/** Returns the value of an outcome, or throws. */
function valueOf({ outcome, ...details }) {
  if (outcome === "executed" || outcome === "replayed") return details.value;
  throw new OUTCOME_ERRORS[outcome](details);
}

module.exports = { Runner, valueOf };
