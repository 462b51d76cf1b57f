// One request: BEGIN, the handler, COMPLETE, and only then the response. The adapters for Express and NestJS both use it.
//
// A response is `{ status, headers, body }` with an `outcome`. With a `warning`, it leaves its record pending, or the store has failed.
"use strict";

const { randomBytes } = require("node:crypto");
const { callInTime, warnFailure } = require("../callback.js");
const { Confirmer, RESOLUTIONS_MAX } = require("../confirmer.js");
const { derive } = require("../digest.js");
const { Encryption } = require("../encryption.js");
const { NoEffect } = require("../errors.js");
const { derivedName, makeLabel } = require("../label.js");
const { countExits, isFromInnerCall } = require("../nesting.js");
const { TIMED_OUT, within } = require("../timeout.js");
const { nameSpan, traceIdOf, traced } = require("../tracing.js");
const validate = require("../validate.js");
const { discardUnread } = require("./body.js");
const { capture } = require("./capture.js");
const envelope = require("./envelope.js");
const { fateOf, isRefusal } = require("./fate.js");
const { asError, withoutMark } = require("./handlers.js");
const { WAIT_MS } = require("./limits.js");
const { Log } = require("./log.js");
const { Problem, statusOnly } = require("./problem.js");
const { accept, headerValues } = require("./request.js");
const { routePattern } = require("./route.js");
const { send } = require("./send.js");
const { checkSettings } = require("./settings.js");
const thrown = require("./thrown.js");

/** How long a handler keeps its permit after its hold. Handlers that never respond would otherwise use up all permits for good. */
const LATE_MS_MAX = 600_000;

/** A retry can succeed only if the store or the key ring has failed. */
function rethrowUnread(cause) {
  throw new Problem(["undecodable", "key_destroyed"].includes(cause.kind) ? "malformedEnvelope" : "storeUnavailable", { cause });
}

function leftPending(response, what) {
  return { ...response, outcome: "failed", warning: `The handler ${what}, so the record stays pending.` };
}

class Layer {
  #settings;
  #confirmer;
  #encryption;
  #log = new Log();
  #inFlight = 0;

  constructor(store, options) {
    this.#settings = checkSettings(options);
    this.#confirmer = new Confirmer(store, { ...this.#settings, confirmForMs: WAIT_MS });
    this.#encryption = new Encryption(this.#settings, WAIT_MS);
  }

  get unconfirmed() {
    return this.#confirmer.waiting;
  }

  idle() {
    return this.#confirmer.idle();
  }

  /** Whether the request lacks an optional key. It then gets an operation of its own, so that one handler serves both kinds of client. */
  letsPass(req) {
    const { keyRequired, keyHeader } = this.#settings;
    if (keyRequired || headerValues(req, keyHeader).length > 0) return false;
    const seed = randomBytes(16);
    req.idempotency ??= { derive: (name) => derive(name, seed), signal: new AbortController().signal };
    return true;
  }

  /**
   * Sends the response and resolves to its status, or rejects with an error for the application's error handler.
   * `run(limit)` runs the handler, and resolves like `capture`. Its response may add `isUnknown`.
   */
  serve(req, res, run) {
    return this.#confirmer.track(this.#serve(req, res, run));
  }

  async #serve(req, res, run) {
    // An inner router changes `req.route`.
    const route = routePattern(req);
    const name = derivedName(`${this.#settings.namespace} ${req.method}${route === undefined ? "" : ` ${route}`}`);
    const warn = (warning) => warning && this.#log.warn(req.idempotency.storageKey, route ?? "*", warning);
    const response = await traced("idempotent_request", (span) => {
      nameSpan(span, name);
      return this.#respond(req, res, run, warn, (note) => makeLabel(name, note, traceIdOf(span)));
    });
    warn(response.warning);
    this.#settings.onOutcome(response.outcome, response.error ?? response.renderedError ?? response.cause);
    if (!response.isRunning) discardUnread(req);
    send(res, response, this.#settings);
    return response.status;
  }

  async #respond(req, res, run, warn, labelWith) {
    let request;
    try {
      request = await accept(req, res, this.#settings);
      request.label = labelWith(request.note);
      // The outer middleware would store a 409 or 503 of this one.
      if (req.idempotency?.storageKey) throw new Problem("nested");
      if (this.#inFlight >= this.#settings.maxInFlight) throw new Problem("tooManyInFlight");
    } catch (error) {
      return this.#responseTo(error, "refused");
    }
    req.idempotency = { storageKey: request.storageKey, body: request.body };
    return this.#counted(this.#attempt(request, req, res, run, warn)).catch((error) => this.#failure(error));
  }

  #responseTo(error, outcome) {
    return error instanceof Problem ? error.response(this.#settings) : { outcome, headers: {}, error: asError(error) };
  }

  #failure(error) {
    const response = this.#responseTo(error, "failed");
    if (response.outcome !== "failed" && response.outcome !== "unavailable") return response;
    return { ...response, warning: error instanceof Problem ? error.warning : "The resolver failed, so the record stays pending." };
  }

  #counted(task) {
    this.#inFlight++;
    return task.finally(() => this.#inFlight--);
  }

  async #attempt(request, req, res, run, warn) {
    const { holdMs, retentionMs, keepUnresolved, repeatForMs, resolveAbandoned } = this.#settings;
    const { storageKey, fingerprint, ageMs, label } = request;
    const keeping = { isKept: keepUnresolved !== false, isSliding: keepUnresolved === undefined };
    const given = { isHttp: true, key: Buffer.from(storageKey), fingerprint, retentionMs, holdMs, ...keeping, ageMs, repeatForMs, label };
    let [reply, operation] = await this.#encryption.begin(given, (record) => this.#confirmer.begin(record)).catch(rethrowUnread);
    const cancel = new AbortController();
    req.idempotency.signal = cancel.signal;
    // With the stored form of the fingerprint, idemctl can derive the same id from the record.
    req.idempotency.derive = (name) => derive(name, storageKey, operation.fingerprint);
    for (let resolutions = 0; resolveAbandoned && reply.state === "abandoned" && resolutions < RESOLUTIONS_MAX; resolutions++) {
      const current = await this.#confirmer.inspectAbandoned(operation, reply.owner).catch(rethrowUnread);
      // Otherwise another request has resolved the operation since BEGIN.
      if (current) {
        const { action, result } = await this.#decide(operation, request, { ...reply, label: current.label }, req, res, cancel);
        if (action === "unknown") break;
        if (action === "runAgain") {
          await this.#confirmer.abortAbandoned(operation, reply.owner, () => this.#settings.onOutcome("run_again"));
        } else if (await this.#confirmer.completeAbandoned(operation, reply.owner, result).catch(rethrowUnread)) {
          return this.#replay(operation, result, "resolved");
        }
      }
      reply = await this.#confirmer.begin(operation).catch(rethrowUnread);
    }
    if (reply.state === "completed") return this.#replay(operation, reply.result, "replayed");
    if (reply.state !== "acquired") throw new Problem(reply.forgotten ? "forgotten" : reply.state);
    return this.#confirmer.startInTime(reply.attempt, () => this.#run(reply.attempt, run, cancel, warn), rethrowUnread);
  }

  async #run(attempt, run, cancel, warn) {
    attempt.exitsBeforeWork = countExits();
    const capturing = run(this.#settings.maxResponseBytes);
    const response = await within(attempt.holdEnd - performance.now(), capturing);
    if (response !== TIMED_OUT) return this.#finish(attempt, response, warn);
    // JavaScript cannot stop the handler, so its late response is stored for the retry.
    const finishing = capturing.then((late) => this.#finish({ ...attempt, isLate: true }, late, warn)).catch((error) => this.#failure(error));
    this.#waitForLate(finishing.then(({ warning }) => warn(warning)));
    cancel.abort();
    return { ...this.#failure(new Problem("holdEnded")), isRunning: true };
  }

  #waitForLate(finishing) {
    const waiting = new Promise((resolve) => {
      const timer = setTimeout(resolve, LATE_MS_MAX).unref();
      finishing.finally(() => clearTimeout(timer)).then(resolve);
    });
    this.#confirmer.track(this.#counted(waiting));
  }

  async #replay(operation, result, outcome) {
    const stored = envelope.decode(await this.#encryption.decrypt(operation, result).catch(rethrowUnread));
    return { outcome, ...(thrown.ERROR_HEADER in stored.headers ? thrown.fromResponse(stored) : stored) };
  }

  async #decide(operation, { key, caller: { principal, scope } }, { owner, since, forgotten, label }, req, res, cancel) {
    const { resolveAbandoned, maxResponseBytes } = this.#settings;
    const decide = async () => {
      const resolution = await resolveAbandoned({ key, derive: req.idempotency.derive, principal, scope, req, owner, since, forgotten, ...label });
      const action = validate.action(resolution);
      if (action !== "complete") return { action };
      const response = await capture((_, buffered) => resolution.respond(buffered), req, res, maxResponseBytes);
      if (response.error) throw response.error;
      return { action, result: this.#encode(operation, response) };
    };
    const decision = await within(WAIT_MS, decide());
    if (decision !== TIMED_OUT) return decision;
    cancel.abort();
    return { action: "unknown" };
  }

  /** Does to the record what the handler's response or error calls for, and returns the response for the client. */
  async #finish(attempt, response, warn) {
    const { error, renderedError, isUnknown } = response;
    const failure = error || renderedError;
    const status = error ? thrown.statusOf(error) : response.status;
    const isListed = [NoEffect, ...this.#settings.noEffectFor].some((listed) => failure instanceof listed);
    const fate = fateOf({
      status: isUnknown || (error && error.expose !== true) ? undefined : status,
      hasNoEffect: isListed || (status !== undefined && !isUnknown && (await this.#releases(status))),
      isThrown: Boolean(failure),
      isRepeatable: attempt.repeatForMs !== undefined,
      isTakeover: attempt.isTakeover,
      isLate: attempt.isLate,
      isFromInnerCall: isFromInnerCall(failure, attempt.exitsBeforeWork),
    });
    if (fate === "complete") return this.#complete(attempt, response, status, warn);
    if (fate === "abort" && (await this.#confirmer.abort(attempt)) === undefined) warn("ABORT failed, and is repeated in the background.");
    const shownStatus = error ? thrown.statusOf(withoutMark(error)) : status;
    if (attempt.isTakeover && isRefusal(shownStatus)) {
      const inProgress = new Problem("pending", { cause: withoutMark(failure) }).response(this.#settings);
      return leftPending(inProgress, `responded with ${shownStatus}`);
    }
    const isTruncated = !error && response.body === undefined;
    const sent = isTruncated ? statusOnly(status, new Problem("responseTooLarge")) : { ...response, error: withoutMark(error) };
    if (fate === "abort") return { ...sent, outcome: "not_stored" };
    return leftPending(sent, failure || isUnknown ? "failed" : `responded with ${status}`);
  }

  /** A second run needs a clear `false`. After any failure of the predicate, the response is stored. */
  async #releases(status) {
    try {
      const stores = await callInTime("storeStatus", WAIT_MS, () => this.#settings.storeStatus(status));
      validate.type("the result of storeStatus", stores, "boolean");
      return !stores;
    } catch (error) {
      warnFailure("storeStatus failed, so the response is stored", error);
      return false;
    }
  }

  async #complete(attempt, response, status, warn) {
    const [sent, result] = this.#encodeOrReplace(attempt, response, status);
    // While the client waits, its own response has the warning.
    let isWaiting = true;
    const onDropped = (reason) => isWaiting || warn(`The handler ran, but its response was dropped: ${reason}`);
    const stored = await this.#confirmer.complete(attempt, result, onDropped).catch((cause) => {
      isWaiting = false;
      throw new Problem("completionUnknown", { cause });
    });
    if (!stored) throw new Problem("completionRefused");
    return { ...sent, outcome: "executed" };
  }

  /** Returns the response to send, and the result to store. */
  #encodeOrReplace(record, response, status) {
    try {
      return [response, this.#encode(record, response)];
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      const replacement = statusOnly(status, error);
      return [replacement, this.#encryption.encrypt(record, envelope.encode(replacement))];
    }
  }

  /** Throws a Problem if the body or the headers exceed their limits. */
  #encode(record, response) {
    const { replayHeaders, maxResponseBytes } = this.#settings;
    const [stored, names] = response.error ? [thrown.toResponse(response), [...replayHeaders, thrown.ERROR_HEADER]] : [response, replayHeaders];
    if (stored.body === undefined || stored.body.length > maxResponseBytes) throw new Problem("responseTooLarge");
    // The Location of a success names its result. That of a redirect can lead to a login, or carry a token.
    const location = stored.status < 300 ? ["location"] : [];
    return this.#encryption.encrypt(record, envelope.encode(stored, new Set([...names, ...location])));
  }
}

module.exports = { Layer };
