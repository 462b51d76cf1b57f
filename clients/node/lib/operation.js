// One attempt of an operation, and its steps.
//
// * A step returns only a value that the server has.
// * After any error of a step, no step begins, and the operation gets neither COMPLETE nor ABORT. An error is not recorded,
//   so work that continued after it could take another branch than its next attempt.
// * The attempt lasts until its running steps have ended. `Promise.all` would otherwise leave them without renewal.
"use strict";

const { setMaxListeners } = require("node:events");
const { derive, sha256 } = require("./digest.js");
const { AbandonedError, HoldLostError, InvalidError, WorkFailed, inStep } = require("./errors.js");
const { valueOf } = require("./runner.js");
const { traced } = require("./tracing.js");
const validate = require("./validate.js");

/** The separator and the longest name. */
const STEP_SUFFIX_BYTES_MAX = 1 + validate.NAME_LENGTH_MAX;
const STEP_DEFAULTS = { fingerprint: undefined, repeatable: false, repeatForMs: undefined, resolveAbandoned: undefined };

function checkStepOptions(options) {
  const { fingerprint, repeatable, repeatForMs, resolveAbandoned } = validate.withDefaults(options, STEP_DEFAULTS);
  if (resolveAbandoned !== undefined) validate.type("resolveAbandoned", resolveAbandoned, "function");
  return {
    fingerprint: fingerprint === undefined ? undefined : validate.fingerprint(fingerprint),
    repeatForMs: validate.repeatFor({ repeatable, repeatForMs }),
    resolveAbandoned,
  };
}

class Operation {
  /** The error that has ended the attempt. */
  failure;
  #runner;
  #key;
  #resumeForMs;
  #stepResolver;
  #attempt;
  #hold;
  #names = new Set();
  /** The name of each running step, by its promise. */
  #running = new Map();
  #hasReturned = false;

  /** `key` is the caller's key, without the prefix. */
  constructor(runner, key, resumeForMs) {
    this.#runner = runner;
    this.#key = key;
    this.#resumeForMs = resumeForMs;
  }

  async run(work, attempt, hold) {
    this.#attempt = attempt;
    this.#hold = hold;
    const { signal } = hold;
    // The work of each running step may listen to the signal.
    setMaxListeners(0, signal);
    signal.addEventListener("abort", () => {
      const [step] = this.#running.values();
      if (step) this.failure ??= inStep(this.#holdLost(), step);
    });
    const members = {
      derive: (name) => this.#derive(name),
      resolveSteps: (resolver) => this.#resolveSteps(resolver),
      step: (...args) => this.#step(...args),
    };
    const working = WorkFailed.wrap(() => work({ key: this.#key, fence: attempt.fence, signal, ...members }));
    const [{ status }] = await Promise.allSettled([working]);
    this.#hasReturned = true;
    const [unawaited] = this.#running.values();
    if (status === "fulfilled" && this.#running.size > 0) {
      this.failure ??= inStep(new InvalidError("the work has returned before this step; await each step"), String(unawaited));
    }
    await Promise.allSettled(this.#running.keys());
    if (this.failure) throw this.failure;
    return working;
  }

  #derive(name) {
    return derive(name, this.#attempt.key);
  }

  #resolveSteps(resolver) {
    validate.type("the argument of resolveSteps", resolver, "function");
    this.#stepResolver = resolver;
  }

  async #step(name, work, options = {}) {
    if (this.failure) WorkFailed.unwrap(this.failure);
    if (this.#hasReturned) throw inStep(new InvalidError("the work of its operation has ended; await each step in that work"), String(name));
    const stepping = traced("idem_step", () => this.#execute(name, work, options)).then(valueOf).catch((error) => {
      if (!(error instanceof WorkFailed) && error.step === undefined) inStep(error, String(name));
      this.failure ??= error;
      if (error.kind === "hold_lost") this.#hold.lose(error.cause);
      WorkFailed.unwrap(error);
    });
    this.#running.set(stepping, name);
    return stepping.finally(() => this.#running.delete(stepping));
  }

  async #execute(name, work, options) {
    if (this.#attempt.kind !== "resumable") throw new InvalidError("steps need resumable, because a resolver of the whole operation could skip them");
    validate.name(name);
    if (this.#names.has(name)) throw new InvalidError("this attempt has already used the name; give each effect its own name, and leave retries to the next attempt");
    this.#names.add(name);
    validate.type("work", work, "function");
    const { fingerprint, repeatForMs, resolveAbandoned } = checkStepOptions(options);
    const hold = this.#hold;
    const run = () => WorkFailed.wrap(() => work({ signal: hold.signal }));
    const resolve = (abandoned) => this.#resolve(name, abandoned, resolveAbandoned);
    const result = await this.#runner.execute(this.#record(name, fingerprint, repeatForMs), run, { resolve, parent: hold });
    if (result.stored === false) throw new HoldLostError({ cause: new Error("its record was deleted or resolved") });
    if (result.outcome === "cancelled") throw this.failure ?? this.#holdLost();
    return result;
  }

  #record(name, fingerprint, repeatForMs) {
    const { key, retentionMs, holdMs, renewForMs, ageMs, encryptionKey } = this.#attempt;
    return {
      kind: "step",
      key: Buffer.concat([key, Buffer.from(`#${name}`)]),
      candidates: this.#candidates(fingerprint),
      retentionMs: Math.max(this.#resumeForMs, retentionMs),
      holdMs,
      renewForMs,
      isKept: true,
      ageMs,
      encryptionKey,
      waitMs: holdMs,
      repeatForMs,
      isCancelled: () => this.failure !== undefined || this.#hold.isLost,
    };
  }

  /** Pairs each form of the operation's fingerprint with the same form of the step's. The form in the operation's record comes first. */
  #candidates(fingerprint) {
    const { candidates: ofOperation, fingerprint: stored } = this.#attempt;
    const ofStep = fingerprint && this.#runner.candidates(fingerprint);
    const candidates = ofOperation.map((form, index) => sha256("step\0", form, ...(ofStep ? ["\0", ofStep[index]] : [])).toString("hex"));
    return stored === ofOperation[0] ? candidates : candidates.reverse();
  }

  async #resolve(step, abandoned, resolveAbandoned = this.#stepResolver) {
    if (resolveAbandoned === undefined) return { action: "unknown" };
    try {
      return await resolveAbandoned({ key: this.#key, derive: (name) => this.#derive(name), step, ...abandoned });
    } catch (cause) {
      throw new AbandonedError({ cause, ...abandoned });
    }
  }

  #holdLost() {
    return new HoldLostError({ cause: this.#hold.signal.reason?.cause });
  }
}

module.exports = { Operation, STEP_SUFFIX_BYTES_MAX };
