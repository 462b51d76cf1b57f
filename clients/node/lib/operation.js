// One attempt of an operation, and its steps.
//
// * A step returns only a value that the server has.
// * After any error of a step other than that of its work, no step begins, and the operation gets no COMPLETE.
// * The attempt lasts until its running steps have ended. `Promise.all` would otherwise leave them without renewal.
"use strict";

const { setMaxListeners } = require("node:events");
const { sha256 } = require("./digest.js");
const { NotCompleted, WorkFailed, inStep } = require("./errors.js");
const { runAgain, valueOf } = require("./runner.js");
const { traced } = require("./tracing.js");
const validate = require("./validate.js");

const NAME_LENGTH_MAX = 64;
/** The separator and the longest name. */
const STEP_SUFFIX_BYTES_MAX = 1 + NAME_LENGTH_MAX;

function checkName(name) {
  if (typeof name === "string" && name.length <= NAME_LENGTH_MAX && /^[\w.:-]+$/.test(name)) return;
  throw new TypeError(`the name must be a string of 1 to ${NAME_LENGTH_MAX} characters of A-Za-z0-9_.:-`);
}

function derive(fullKey, name) {
  checkName(name);
  const bytes = sha256("derive\0", name, "\0", fullKey);
  bytes[6] = (bytes[6] & 0x0f) | 0x80;
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  return bytes.toString("hex", 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

class Operation {
  /** The error that has ended the attempt. */
  failure;
  #runner;
  #key;
  #attempt;
  #hold;
  #names = new Set();
  /** The name of each running step, by its promise. */
  #running = new Map();
  #hasReturned = false;

  /** `key` is the caller's key, without the prefix. */
  constructor(runner, key) {
    this.#runner = runner;
    this.#key = key;
  }

  async run(work, attempt, hold) {
    this.#attempt = attempt;
    this.#hold = hold;
    const { signal } = hold;
    // Each running step listens to the signal.
    setMaxListeners(0, signal);
    signal.addEventListener("abort", () => {
      const [step] = this.#running.values();
      if (step) this.failure ??= inStep(this.#holdLost(), step);
    });
    const members = { derive: (name) => derive(attempt.key, name), step: (...args) => this.#step(...args) };
    const working = WorkFailed.wrap(() => work({ key: this.#key, fence: attempt.fence, signal, ...members }));
    const [{ status }] = await Promise.allSettled([working]);
    this.#hasReturned = true;
    const [unawaited] = this.#running.values();
    if (status === "fulfilled" && this.#running.size > 0) {
      this.failure ??= inStep(new TypeError("the work has returned before this step; await each step"), String(unawaited));
    }
    await Promise.allSettled(this.#running.keys());
    if (this.failure) throw this.failure;
    return working;
  }

  async #step(name, work, options = {}) {
    if (this.failure) throw this.failure;
    if (this.#hasReturned) throw inStep(new TypeError("the work of its operation has ended; await each step in that work"), String(name));
    const stepping = traced("idem_step", () => this.#execute(name, work, options)).then(valueOf).catch((error) => {
      if (error instanceof WorkFailed) throw error.error;
      if (error.step === undefined) inStep(error, String(name));
      if (error.code !== "no_effect") this.failure ??= error;
      if (error.code === "hold_lost") this.#hold.lose(error.cause);
      throw error;
    });
    this.#running.set(stepping, name);
    return stepping.finally(() => this.#running.delete(stepping));
  }

  async #execute(name, work, options) {
    checkName(name);
    if (this.#names.has(name)) throw new TypeError("this attempt has already used the name; give each effect its own name, and leave retries to the next attempt");
    this.#names.add(name);
    validate.type("work", work, "function");
    const hold = this.#hold;
    const run = () => WorkFailed.wrap(() => work({ signal: hold.signal }));
    const result = await this.#runner.execute(this.#record(name), run, { ...this.#policy(name, options), parent: hold });
    if (result.stored === false) throw new NotCompleted("hold_lost", { cause: new Error("its record has expired, or was deleted or resolved") });
    if (result.outcome === "cancelled") throw this.failure ?? this.#holdLost();
    return result;
  }

  #record(name) {
    const { key, fingerprint, otherFingerprint, retentionMs, holdMs, renewForMs, encryptionKey } = this.#attempt;
    const ofStep = (ofOperation) => sha256("step\0", ofOperation).toString("hex");
    return {
      key: Buffer.concat([key, Buffer.from(`#${name}`)]),
      fingerprint: ofStep(fingerprint),
      otherFingerprint: otherFingerprint && ofStep(otherFingerprint),
      retentionMs,
      holdMs,
      renewForMs,
      encryptionKey,
      waitMs: holdMs,
      isCancelled: () => this.failure !== undefined || this.#hold.isLost,
    };
  }

  #policy(step, options) {
    const { repeatable, resolveAbandoned } = validate.withDefaults(options, { repeatable: false, resolveAbandoned: undefined });
    validate.type("repeatable", repeatable, "boolean");
    if (resolveAbandoned === undefined) return repeatable ? { resolve: runAgain, abortOnError: true } : {};
    validate.type("resolveAbandoned", resolveAbandoned, "function");
    if (repeatable) throw new TypeError("a repeatable step needs no resolver; remove repeatable or resolveAbandoned");
    const resolve = async (abandoned) => {
      try {
        return await resolveAbandoned({ key: this.#key, step, ...abandoned });
      } catch (cause) {
        throw new NotCompleted("abandoned", { cause, ...abandoned });
      }
    };
    return { resolve };
  }

  #holdLost() {
    return new NotCompleted("hold_lost", { cause: this.#hold.signal.reason?.cause });
  }
}

module.exports = { Operation, STEP_SUFFIX_BYTES_MAX };
