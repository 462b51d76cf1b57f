// The Express middleware: BEGIN, the handler, COMPLETE, and only then the response.
//
// It wraps the handler and its parsers. Middleware in front of a handler cannot see an exception, and would store the error page.
"use strict";

const { ServerResponse } = require("node:http");
const { callInTime, warnFailure } = require("../callback.js");
const { Encryption } = require("../encryption.js");
const { RESOLUTIONS_MAX, Settler } = require("../settler.js");
const { TIMED_OUT, within } = require("../timeout.js");
const validate = require("../validate.js");
const { discardUnread } = require("./body.js");
const { capture } = require("./capture.js");
const { ParserFailure, USAGE, chain, checkSteps, layers, refuse } = require("./chain.js");
const envelope = require("./envelope.js");
const { operationKey } = require("./keys.js");
const { Problem } = require("./problem.js");
const { accept, headerValues } = require("./request.js");
const { checkSettings } = require("./settings.js");
const { UNSTORED_HEADER, guardReplay } = require("./unstored.js");
const { WRITES_HEADER, mayFilter, sendBody } = require("./writes.js");

function idempotency(client, options) {
  if (options instanceof ServerResponse) refuse(`call idempotent = idempotency(client, options) at start-up, then ${USAGE}`);
  const settings = checkSettings(options);
  const settler = new Settler(client, { ...settings, settleForMs: settings.responseTimeoutMs });
  const layer = new Layer(settings, settler);
  const idempotent = (...handlers) => {
    const steps = checkSteps(handlers);
    const [plain, covered] = [chain(steps, { isCovered: false }), chain(steps, { isCovered: true })];
    const middleware = (req, res, next) => {
      // Other frameworks lack the full path for the fingerprint, or respond in ways that the buffer does not see.
      if (!(res instanceof ServerResponse) || typeof req.originalUrl !== "string" || typeof next !== "function") {
        refuse("idempotent(…) needs the req, res and next of Express; with another framework, use the Executor or idem-gateway");
      }
      if (!settings.keyRequired && headerValues(req, settings.keyHeader).length === 0) plain(req, res, next);
      else settler.track(layer.serve(covered, req, res)).catch((error) => next(asError(error)));
    };
    layers.add(middleware);
    return middleware;
  };
  idempotent.idle = () => settler.idle();
  return Object.defineProperty(idempotent, "settling", { get: () => settler.waiting });
}

/** For these values, Express would pass the request to the next matching route, which is not covered. */
function asError(thrown) {
  if (thrown && thrown !== "route" && thrown !== "router") return thrown;
  return new Error(`idemd: a callback failed with the value ${String(thrown) || '""'}; throw an Error instead`);
}

const rethrowAs = (code) => (cause) => {
  throw new Problem(code, { cause });
};

/** A retry can succeed only if the store or the key ring has failed. */
function rethrowUnread(cause) {
  throw new Problem(["undecodable", "key_destroyed"].includes(cause.code) ? "malformedEnvelope" : "storeUnavailable", { cause });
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

  async serve(handler, req, res) {
    const settings = this.#settings;
    let response;
    let isRunning = false;
    try {
      const { key, fingerprint, body, ageMs } = await accept(req, res, settings);
      // The outer middleware would store a 409 or 503 of this one.
      if (req.idempotency?.storageKey) throw new Problem("nested");
      if (this.#inFlight >= settings.maxDetached) throw new Problem("tooManyInFlight");
      req.idempotency = { ...operationKey(key, fingerprint), body };
      const { retentionMs, holdMs, keepUnresolved } = settings;
      const operation = { key: Buffer.from(key), fingerprint, retentionMs, holdMs, isKept: keepUnresolved, ageMs };
      response = await this.#counted(this.#attempt(operation, handler, req, res));
      settings.onOutcome(response.outcome);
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

  async #attempt(given, handler, req, res) {
    const cancel = new AbortController();
    req.idempotency.signal = cancel.signal;
    let [reply, operation] = await this.#encryption.begin(given, (record) => this.#settler.begin(record)).catch(rethrowUnread);
    for (let resolutions = 0; reply.state === "abandoned" && resolutions < RESOLUTIONS_MAX; resolutions++) {
      const { action, result } = await this.#decide(operation, reply, req, res, cancel);
      if (action === "unknown") break;
      reply = await this.#settler.resolve(operation, reply.owner, result).catch(rethrowAs("storeUnavailable"));
    }
    if (reply.state === "completed") return { outcome: "replayed", ...envelope.decode(await this.#encryption.decrypt(operation, reply.result).catch(rethrowUnread)) };
    if (reply.state !== "acquired") throw new Problem(reply.forgotten ? "forgotten" : reply.state);

    const { attempt } = reply;
    const holdLeftMs = () => attempt.holdEnd - performance.now();
    const { holdMs, retentionMs, responseTimeoutMs, maxResponseBytes } = this.#settings;
    // A record that is held for its whole retention expires without being abandoned, unless it is kept.
    const holdEndsFirst = (attempt.isKept || holdMs < retentionMs) && holdLeftMs() < responseTimeoutMs;
    const capturing = capture(handler, req, res, maxResponseBytes).catch(async (error) => {
      if (!(error instanceof ParserFailure)) throw error;
      // The handler did not run, so a retry may.
      await this.#settler.abort(attempt);
      throw error.cause;
    });
    const response = await within(holdEndsFirst ? holdLeftMs() : responseTimeoutMs, capturing);
    if (response !== TIMED_OUT) return this.#store(attempt, response);
    // JavaScript cannot stop the handler, so its late response is stored for the retry.
    const storing = capturing.then((late) => this.#store(attempt, late)).catch((error) => warnFailure("a request failed after its timeout", error));
    this.#settler.track(this.#counted(within(holdLeftMs(), storing)));
    cancel.abort();
    throw new Problem(holdEndsFirst ? "holdEnded" : "timeout");
  }

  async #decide(operation, { owner, since, forgotten }, req, res, cancel) {
    const { resolveAbandoned, maxResponseBytes, responseTimeoutMs } = this.#settings;
    const decide = async () => {
      const resolution = await resolveAbandoned({ req, owner, since, forgotten });
      const action = validate.action(resolution);
      if (action !== "complete") return { action };
      const response = await capture((_, buffered) => resolution.respond(buffered), req, res, maxResponseBytes);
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

  #encode(record, response) {
    const names = new Set([...this.#settings.replayHeaders, WRITES_HEADER, UNSTORED_HEADER]);
    return this.#encryption.encrypt(record, envelope.encode(response, names));
  }

  async #store(attempt, response) {
    if (await this.#releases(response.status)) {
      await this.#settler.abort(attempt);
      return { outcome: "not_stored", ...response };
    }
    const result = this.#encode(attempt, response);
    const stored = await this.#settler.complete(attempt, result).catch(rethrowAs("completionUnknown"));
    if (!stored) throw new Problem("completionRefused");
    return { outcome: "executed", ...response };
  }
}

/** Earlier middleware that has replaced `writeHead`, `write` or `end` sees each response here, and only here. */
function send(res, { outcome, status, headers, body }, { replayHeader, loggedOnly }) {
  // Earlier middleware, such as a request timeout, may have responded.
  if (res.headersSent) return;
  // A first response started with a copy of all headers, and its handler may have removed some.
  const isFirst = outcome === "executed" || outcome === "not_stored";
  for (const name of isFirst ? res.getHeaderNames() : envelope.STORED_HEADERS) res.removeHeader(name);
  const omitted = ["content-length", "transfer-encoding", "trailer", replayHeader && replayHeader.toLowerCase()];
  for (const [name, value] of Object.entries(headers)) {
    if (!omitted.includes(name) && !name.startsWith(envelope.RESERVED_PREFIX)) res.setHeader(name, value);
  }
  if (replayHeader && outcome === "replayed") res.setHeader(replayHeader, "true");
  // Otherwise Node computes the length, which stays correct when a filter changes the body.
  const hasLength = "content-length" in headers || res.hasHeader("content-length");
  if (hasLength && !envelope.hasNoBody(status)) res.setHeader("content-length", body.length);
  res.statusCode = status;
  if (UNSTORED_HEADER in headers && outcome === "replayed" && mayFilter(res)) guardReplay(res, headers, loggedOnly);
  sendBody(res, body, headers[WRITES_HEADER]);
}

module.exports = { idempotency };
