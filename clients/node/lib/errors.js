// The errors of calls and steps. index.d.ts documents the public ones.
"use strict";

const MESSAGES = {
  pending: "an earlier attempt may still be running the work; retry later",
  abandoned: "the worker of this operation died or hangs; check whether its work took effect, then resolve it",
  conflict: "the key was used with another fingerprint or key ring; only a new request may use a new key",
  unavailable: "the store failed, and the work did not run; retry later",
  no_effect: "the work failed without an effect; retry later",
  hold_lost: "the work lost its hold and may still take effect; see holdMs and renewForMs",
  unsettled: "the work ran, but the store has not confirmed its value; retry later",
  undecodable: "the stored value cannot be decoded, and the work did not run; check the codec and the prefix",
  key_destroyed: "the encryption key no longer exists, and the work did not run; do not retry",
  key_unavailable: "the key ring failed or lacks the encryption key, and the work did not run; retry later",
};
const FORGOTTEN_MESSAGE =
  "the server may have forgotten this operation, because it is older than nine tenths of its retention or than the server's horizon; " +
  "check whether its work took effect with a resolver, or use idemctl resolve";

class NotCompleted extends Error {
  name = "NotCompleted";

  constructor(code, { cause, value, ...details } = {}) {
    const message = details.forgotten ? FORGOTTEN_MESSAGE : MESSAGES[code];
    super(message + (cause?.message ? ` (${cause.message})` : ""), cause ? { cause } : {});
    Object.assign(this, { code }, details);
    // Loggers print enumerable properties, and the value can be large or secret.
    Object.defineProperty(this, "value", { value, configurable: true });
  }
}

/** This class does not extend NotCompleted, because callers retry that error. */
class Unstorable extends Error {
  name = "Unstorable";

  constructor(value, cause) {
    super(`the work ran, but its value cannot be stored (${cause?.message}); fix the cause, and do not retry`, { cause });
    Object.defineProperty(this, "value", { value, configurable: true });
  }
}

class NoEffect extends Error {
  name = "NoEffect";
}

/** Carries an error of the work through the package. The work can throw any value, even the NotCompleted of another call. */
class WorkFailed {
  /** The name of a step, once its error has become the error of its operation. */
  step;

  constructor(error) {
    this.error = error;
  }

  static async wrap(work) {
    try {
      return await work();
    } catch (error) {
      throw new WorkFailed(error);
    }
  }

  static unwrap(error) {
    throw error instanceof WorkFailed ? error.error : error;
  }
}

/** The name of an error in all libraries. */
function kindOf(error) {
  if (error instanceof WorkFailed) return "work";
  if (error instanceof Unstorable) return "unstorable";
  if (error instanceof NotCompleted) return error.code === "unavailable" ? "store" : error.code;
  // Any other error comes from a resolver, and leaves its record abandoned.
  return error instanceof TypeError || error instanceof RangeError ? "invalid" : "abandoned";
}

/** Adds the step to an error that the package has created. */
function inStep(error, step) {
  const message = `step ${step}: ${error.message}`;
  // The caller would take the step's value for that of the operation.
  if (error.value !== undefined) Object.defineProperty(error, "value", { value: undefined });
  return Object.assign(error, { step, stack: error.stack.replace(error.message, () => message), message });
}

module.exports = { NoEffect, NotCompleted, Unstorable, WorkFailed, inStep, kindOf };
