// The Express middleware: BEGIN, the handler, COMPLETE, and only then the response.
//
// It wraps the handler and its parsers. Middleware in front of a handler cannot see an exception, and would store the error page.
"use strict";

const { STATUS_CODES, ServerResponse } = require("node:http");
const { callInTime, warnFailure } = require("../callback.js");
const { derive } = require("../digest.js");
const { Encryption } = require("../encryption.js");
const { InvalidError, NoEffect } = require("../errors.js");
const { RESOLUTIONS_MAX, Settler } = require("../settler.js");
const { TIMED_OUT, within } = require("../timeout.js");
const validate = require("../validate.js");
const { discardUnread } = require("./body.js");
const { capture } = require("./capture.js");
const envelope = require("./envelope.js");
const { USAGE, compose, isError, withoutMark } = require("./handlers.js");
const { Problem } = require("./problem.js");
const { accept, headerValues } = require("./request.js");
const { checkSettings } = require("./settings.js");
const thrown = require("./thrown.js");

/** Tells idemctl that the record's result is an envelope. */
const OWNER_MARK = "http-";

function idempotency(store, options) {
  if (options instanceof ServerResponse) throw new InvalidError(`idemd: call idempotent = idempotency(url, options) at start-up, then ${USAGE}`);
  const settings = checkSettings(options);
  const settler = new Settler(store, { ...settings, settleForMs: settings.responseTimeoutMs });
  const layer = new Layer(settings, settler);
  const idempotent = (...handlers) => {
    const handler = compose(handlers);
    return (req, res, next) => {
      // Other frameworks lack the full path for the fingerprint, or respond in ways that the buffer does not see.
      if (!(res instanceof ServerResponse) || typeof req.originalUrl !== "string" || typeof next !== "function") {
        throw new InvalidError("idemd: idempotent(…) needs the req, res and next of Express; with another framework, use the Executor or idem-gateway");
      }
      if (!settings.keyRequired && headerValues(req, settings.keyHeader).length === 0) handler(req, res, (error) => next(withoutMark(error)));
      else settler.track(layer.serve(handler, req, res)).catch((error) => next(asError(error)));
    };
  };
  idempotent.idle = () => settler.idle();
  return Object.defineProperty(idempotent, "settling", { get: () => settler.waiting });
}

/** For other values, Express would pass the request to the next matching route, which is not covered. */
function asError(value) {
  return isError(value) ? value : new Error(`idemd: a callback failed with the value ${String(value) || '""'}; throw an Error instead`);
}

const rethrowAs = (code) => (cause) => {
  throw new Problem(code, { cause });
};

/** A retry can succeed only if the store or the key ring has failed. */
function rethrowUnread(cause) {
  throw new Problem(["undecodable", "key_destroyed"].includes(cause.kind) ? "malformedEnvelope" : "storeUnavailable", { cause });
}

class Layer {
  #settings;
  #settler;
  #encryption;
  #inFlight = 0;

  constructor(settings, settler) {
    this.#settings = settings;
    this.#settler = settler;
    this.#encryption = new Encryption(settings, settings.responseTimeoutMs);
  }

  /** Sends the response, or rejects with an error for the application's error handler. */
  async serve(handler, req, res) {
    const settings = this.#settings;
    let response;
    let isRunning = false;
    try {
      const request = await accept(req, res, settings);
      // The outer middleware would store a 409 or 503 of this one.
      if (req.idempotency?.storageKey) throw new Problem("nested");
      if (this.#inFlight >= settings.maxDetached) throw new Problem("tooManyInFlight");
      req.idempotency = { storageKey: request.storageKey, body: request.body };
      response = await this.#counted(this.#attempt(request, handler, req, res));
      settings.onOutcome(response.outcome, response.error ?? response.renderedError);
    } catch (error) {
      if (!(error instanceof Problem)) {
        settings.onOutcome(req.idempotency ? "failed" : "refused", asError(error));
        throw error;
      }
      isRunning = error.code === "timeout" || error.code === "holdEnded";
      response = error.response(settings);
      settings.onOutcome(response.outcome, error.cause);
    }
    if (!isRunning) discardUnread(req);
    send(res, response, settings);
  }

  #counted(task) {
    this.#inFlight++;
    return task.finally(() => this.#inFlight--);
  }

  async #attempt(request, handler, req, res) {
    const { holdMs, retentionMs, keepUnresolved, responseTimeoutMs, maxResponseBytes } = this.#settings;
    const { storageKey, fingerprint, ageMs } = request;
    const given = { key: Buffer.from(storageKey), fingerprint, retentionMs, holdMs, isKept: keepUnresolved, ageMs, mark: OWNER_MARK };
    let [reply, operation] = await this.#encryption.begin(given, (record) => this.#settler.begin(record)).catch(rethrowUnread);
    const cancel = new AbortController();
    req.idempotency.signal = cancel.signal;
    // With the stored form of the fingerprint, idemctl can derive the same id from the record.
    req.idempotency.derive = (name) => derive(name, storageKey, operation.fingerprint);
    for (let resolutions = 0; reply.state === "abandoned" && resolutions < RESOLUTIONS_MAX; resolutions++) {
      const { action, result } = await this.#decide(operation, request, reply, req, res, cancel);
      if (action === "unknown") break;
      reply = await this.#settler.resolve(operation, reply.owner, result).catch(rethrowAs("storeUnavailable"));
    }
    if (reply.state === "completed") return this.#replay(operation, reply.result);
    if (reply.state !== "acquired") throw new Problem(reply.forgotten ? "forgotten" : reply.state);

    const { attempt } = reply;
    const holdLeftMs = () => attempt.holdEnd - performance.now();
    // A record that is held for its whole retention expires without being abandoned, unless it is kept.
    const holdEndsFirst = (attempt.isKept || holdMs < retentionMs) && holdLeftMs() < responseTimeoutMs;
    const capturing = capture(handler, req, res, maxResponseBytes);
    const response = await within(holdEndsFirst ? holdLeftMs() : responseTimeoutMs, capturing);
    if (response !== TIMED_OUT) return this.#settle(attempt, response);
    // JavaScript cannot stop the handler, so its late response is stored for the retry.
    const warn = (error) => error && warnFailure("a request failed after its timeout", error);
    const storing = capturing.then((late) => this.#settle(attempt, late)).then(({ error }) => warn(error), warn);
    this.#settler.track(this.#counted(within(holdLeftMs(), storing)));
    cancel.abort();
    throw new Problem(holdEndsFirst ? "holdEnded" : "timeout");
  }

  async #replay(operation, result) {
    const stored = envelope.decode(await this.#encryption.decrypt(operation, result).catch(rethrowUnread));
    return { outcome: "replayed", ...(thrown.ERROR_HEADER in stored.headers ? thrown.fromResponse(stored) : stored) };
  }

  async #decide(operation, { key, caller: { principal, scope } }, { owner, since, forgotten }, req, res, cancel) {
    const { resolveAbandoned, maxResponseBytes, responseTimeoutMs } = this.#settings;
    const decide = async () => {
      const resolution = await resolveAbandoned({ key, derive: req.idempotency.derive, principal, scope, req, owner, since, forgotten });
      const action = validate.action(resolution);
      if (action !== "complete") return { action };
      const response = await capture((_, buffered) => resolution.respond(buffered), req, res, maxResponseBytes);
      if (response.error) throw response.error;
      return { action, result: this.#encode(operation, response) };
    };
    const decision = await within(responseTimeoutMs, decide());
    if (decision !== TIMED_OUT) return decision;
    cancel.abort();
    return { action: "unknown" };
  }

  /** A second run needs a clear `false`. After any failure of the predicate, the response is stored. */
  async #releases(status) {
    const { storeStatus, responseTimeoutMs } = this.#settings;
    try {
      const stores = await callInTime("storeStatus", responseTimeoutMs, () => storeStatus(status));
      validate.type("the result of storeStatus", stores, "boolean");
      return !stores;
    } catch (error) {
      warnFailure("storeStatus failed, so the response is stored", error);
      return false;
    }
  }

  #encode(record, response, privateHeaders = []) {
    return this.#encryption.encrypt(record, envelope.encode(response, [...this.#settings.replayHeaders, ...privateHeaders]));
  }

  /** Applies the table of results to the handler's response or error. */
  async #settle(attempt, response) {
    const { error, renderedError } = response;
    const status = error ? thrown.statusOf(error) : response.status;
    const failure = error || renderedError;
    const hasNoEffect = [NoEffect, ...this.#settings.noEffectFor].some((listed) => failure instanceof listed);
    if (hasNoEffect || (status !== undefined && (await this.#releases(status)))) {
      return this.#release(attempt, { ...response, error: withoutMark(error) });
    }
    if (failure && !(error ? thrown.isResult(error) : thrown.isRefusal(status))) return { outcome: "failed", ...response };
    if (!error) return this.#complete(attempt, response, this.#encode(attempt, response));
    const stored = thrown.toResponse(response, this.#settings.maxResponseBytes);
    return this.#complete(attempt, response, this.#encode(attempt, stored, [thrown.ERROR_HEADER]));
  }

  async #release(attempt, response) {
    await this.#settler.abort(attempt);
    return { outcome: "not_stored", ...response };
  }

  async #complete(attempt, response, result) {
    const stored = await this.#settler.complete(attempt, result).catch(rethrowAs("completionUnknown"));
    if (!stored) throw new Problem("completionRefused");
    return { outcome: "executed", ...response };
  }
}

/** Earlier middleware that has replaced `writeHead`, `write` or `end` sees each response here, and only here. */
function send(res, response, { replayHeader }) {
  // Earlier middleware, such as a request timeout, may have responded.
  if (!res.headersSent) setHead(res, response, replayHeader);
  if (response.error) throw response.error;
  if (!res.headersSent) res.end(response.body);
}

function setHead(res, { outcome, status, message, headers, body, error, renderedError }, replayHeader) {
  // The handler started with a copy of all headers, and may have removed some.
  const isFromHandler = outcome === "executed" || outcome === "not_stored" || (outcome === "failed" && (error || renderedError));
  const replaced = isFromHandler ? res.getHeaderNames() : error ? [] : envelope.STORED_HEADERS;
  for (const name of replaced) if (!(name in headers)) res.removeHeader(name);
  const omitted = ["content-length", "transfer-encoding", "trailer", replayHeader && replayHeader.toLowerCase()];
  for (const [name, value] of Object.entries(headers)) {
    if (!omitted.includes(name) && !name.startsWith(envelope.RESERVED_PREFIX)) res.setHeader(name, value);
  }
  if (replayHeader && outcome === "replayed") res.setHeader(replayHeader, "true");
  if (status !== undefined) res.statusCode = status;
  if (message && message !== STATUS_CODES[status]) res.statusMessage = message;
  // Otherwise Node computes the length, which stays correct when a filter changes the body.
  const hasLength = "content-length" in headers || res.hasHeader("content-length");
  if (!error && hasLength && !envelope.hasNoBody(status)) res.setHeader("content-length", body.length);
}

module.exports = { idempotency };
