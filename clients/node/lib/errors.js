// The errors of calls, named by their kind as in all libraries. index.d.ts documents them.
//
// Each `name` is a literal, because a minifier renames classes.
"use strict";

const { shareClass } = require("./copies.js");

class IdemError extends Error {
  name = "IdemError";

  constructor(message, { cause, value, ...details } = {}) {
    super(message + (cause?.message ? ` (${cause.message})` : ""), cause ? { cause } : {});
    Object.assign(this, details);
    // Loggers print enumerable properties, and the value can be large or secret.
    Object.defineProperty(this, "value", { value });
  }
}
shareClass("IdemError", IdemError);

class InvalidError extends IdemError {
  name = "InvalidError";
  kind = "invalid";
  retryable = false;
}
shareClass("InvalidError", InvalidError);

/** Returns the class for a kind. `message` is a text, or a function of the error's details. */
function defineError(name, kind, retryable, message) {
  const defined = class extends IdemError {
    name = name;
    kind = kind;
    retryable = retryable;

    constructor(details = {}) {
      super(typeof message === "function" ? message(details) : message, details);
    }
  };
  return shareClass(name, Object.defineProperty(defined, "name", { value: name }));
}

function abandonedMessage({ forgotten }) {
  const reason = forgotten
    ? "this operation's record may be lost, because the operation is older than nine tenths of its retention or than the server's horizon"
    : "the hold of an earlier attempt has ended without a result";
  return `${reason}; check whether its work took effect with a resolver, or use idemctl resolve`;
}

function noEffectMessage({ isRepeat }) {
  if (isRepeat) return "the work reported that this repeat had no effect, but an earlier attempt may have had one, so the key stays pending; retry later";
  return "the work reported that it had no effect; retry later";
}

const PendingError = defineError("PendingError", "pending", true, "an earlier attempt has no result yet, and may still be running the work; retry later");
const AbandonedError = defineError("AbandonedError", "abandoned", true, abandonedMessage);
const ConflictError = defineError(
  "ConflictError", "conflict", false,
  "the key was used with another fingerprint or key ring, and that operation may have run; a retry must repeat it exactly",
);
const StoreError = defineError("StoreError", "store", true, "the call to the server failed, and this call did not run the work; retry later");
const NoEffectError = defineError("NoEffectError", "no_effect", true, noEffectMessage);
const HoldLostError = defineError(
  "HoldLostError", "hold_lost", true,
  "the work lost its hold, and may have taken effect; see holdMs and renewForMs",
);
const UnconfirmedError = defineError(
  "UnconfirmedError", "unconfirmed", true,
  "the work ran, but the server has not confirmed its result; retry later",
);
const SupersededError = defineError(
  "SupersededError", "superseded", false,
  "the work ran, but another attempt has the record, and may have run the work too; check for a second effect, and do not retry",
);
const UnstorableError = defineError(
  "UnstorableError", "unstorable", false,
  "the value of the work or the resolver cannot be stored; fix the cause, and do not retry, because the work may have taken effect",
);
const UndecodableError = defineError(
  "UndecodableError", "undecodable", false,
  "the stored value cannot be decoded, and this call did not run the work; check the codec and the prefix",
);
const KeyDestroyedError = defineError(
  "KeyDestroyedError", "key_destroyed", false,
  "the encryption key no longer exists, and this call did not run the work; do not retry",
);
const KeyUnavailableError = defineError(
  "KeyUnavailableError", "key_unavailable", true,
  "the key ring failed or is missing the encryption key, and this call did not run the work; retry later",
);

/**
 * Rethrows a command's failure as the error of a call.
 * @returns {never}
 */
function unavailable(cause) {
  throw new StoreError({ cause });
}

/** Adds a call's key to an error of this package. Errors begin without a key, because the HTTP adapters and the warnings use them too. */
function withKey(error, key, fullKey) {
  const message = `key ${JSON.stringify(String(fullKey))}: ${error.message}`;
  error.stack = error.stack?.replace(error.message, () => message);
  return Object.assign(error, { message, key });
}

/** Returns the objects among `error` and its causes. An AggregateError, such as that of `Promise.any`, has several causes. */
function withCauses(error) {
  // The loop also visits the entries that it adds, and visits a circular cause only once.
  const errors = new Set([error]);
  for (const each of errors) {
    errors.add(each?.cause);
    if (Array.isArray(each?.errors)) for (const cause of each.errors) errors.add(cause);
  }
  return [...errors].filter((each) => Object(each) === each);
}

/** Another error's own field `retryable` says nothing about the operation. Its causes count, or a retry would hide a wrapped SupersededError. */
const isRetryable = (error) => withCauses(error).every((each) => !(each instanceof IdemError) || each.retryable);

class NoEffect extends Error {
  name = "NoEffect";
}
shareClass("NoEffect", NoEffect);

/**
 * Carries an error of the work or the resolver through the package, unchanged. Both can throw any value, even the IdemError of another call.
 * `kind` is the outcome for the trace.
 */
class CallbackFailed {
  constructor(kind, error) {
    this.kind = kind;
    this.error = error;
  }
}

module.exports = {
  AbandonedError, CallbackFailed, ConflictError, HoldLostError, IdemError, InvalidError, KeyDestroyedError, KeyUnavailableError, NoEffect,
  NoEffectError, PendingError, StoreError, SupersededError, UnconfirmedError, UndecodableError, UnstorableError, isRetryable, unavailable,
  withCauses, withKey,
};
