// The middleware's error responses, as problem documents (RFC 9457). The bytes equal those of the Rust layer.
"use strict";

const { STATUS_CODES } = require("node:http");

const METHODS = ["POST", "PUT", "PATCH", "DELETE"];
const STATUS_ONLY = "The response is too large to store, so only its status is stored.";

const TITLES = {
  "missing-or-invalid": "Idempotency-Key is missing or invalid",
  reused: "Idempotency-Key was used for another request",
  "in-progress": "A request with this Idempotency-Key is in progress",
  abandoned: "A request with this Idempotency-Key was abandoned",
};

const refused = (status, detail) => ({ outcome: "refused", status, detail });
const badKey = (detail) => ({ ...refused(400, detail), type: "missing-or-invalid" });
const taken = (outcome, type, detail) => ({ outcome, status: 409, type, detail });
const unavailable = (detail) => ({ outcome: "unavailable", status: 503, detail });
const failed = (detail) => ({ outcome: "failed", status: 500, detail });

const PROBLEMS = {
  method: refused(405, "This resource accepts only POST, PUT, PATCH and DELETE."),
  unauthenticated: refused(401, "The request has no authenticated subject."),
  nested: refused(500, "The service is misconfigured: this route has two idempotency layers."),
  scope: refused(500, "The service is misconfigured: the scope is empty or too long."),
  principal: refused(500, "The service is misconfigured: the principal is too long."),
  keyMissing: badKey("Send one Idempotency-Key header."),
  keyRepeated: badKey("There is more than one Idempotency-Key header."),
  keyEmpty: badKey("The Idempotency-Key is empty."),
  keyInvalid: badKey("The Idempotency-Key must be 1 to 255 printable ASCII characters without spaces, optionally quoted."),
  creationTime: badKey(
    "This service needs the creation time of the request, usually as an Idempotency-Key that is a UUIDv7. The time must be from 2001 to 60 seconds in the future.",
  ),
  pathTooLong: refused(400, "The path is longer than 8192 bytes."),
  queryTooLong: refused(400, "The query is longer than 8192 bytes."),
  contentTypeTooLong: refused(400, "The Content-Type is longer than 8192 bytes."),
  contentTypeRepeated: refused(400, "There is more than one Content-Type header."),
  requestTooLarge: refused(413, "The request body is over the limit. The handler did not run."),
  requestBroken: refused(400, "The request body ended early. The handler did not run."),
  tooManyInFlight: unavailable("Too many requests are in flight. The handler did not run."),
  storeUnavailable: unavailable("The idempotency store is unavailable. The handler did not run."),
  completionUnknown: unavailable(
    "The handler ran, but it is unclear whether its response was stored. Retry with the same key.",
  ),
  pending: taken(
    "pending",
    "in-progress",
    "The first request is still running or has failed. Retry later with the same key and request.",
  ),
  abandoned: taken(
    "abandoned",
    "abandoned",
    "The first request did not finish and may have taken effect. Retry with the same key after the service has resolved it.",
  ),
  forgotten: taken(
    "abandoned",
    "abandoned",
    "An earlier request with this key may have taken effect, and its record may be lost. The service must check its effect before it can run the request.",
  ),
  conflict: taken(
    "conflict",
    "reused",
    "The method, URI, content type or body differs from the first request with this key, which may have taken effect. A retry must repeat that request exactly.",
  ),
  envelopeVersion: failed("The stored response was written by another version. The handler did not run."),
  malformedEnvelope: failed("The stored response cannot be read. The handler did not run."),
  holdEnded: failed("The handler did not finish before the hold ended."),
  completionRefused: failed(
    "The handler ran, but its response was not stored: the record has expired, or was deleted or resolved.",
  ),
  informational: failed("The handler switched protocols or returned a 1xx status, which cannot be replayed."),
  eventStream: failed("The handler returned text/event-stream, which cannot be replayed."),
  encoded: failed("The handler ran, but its Content-Encoding is not valid gzip, deflate, br or zstd."),
  partial: failed("The handler returned 206 Partial Content, which cannot be replayed."),
  trailers: failed("The handler returned trailers, which cannot be replayed."),
  responseTooLarge: failed("The handler ran, but its response body is over the limit."),
  headerBytes: failed("The handler ran, but the headers to store exceed 8192 bytes."),
  headerValues: failed("The handler ran, but the headers to store have more than 255 values."),
  responseBroken: failed("The handler ran, but its response body ended in an error."),
};

class Problem extends Error {
  constructor(code, options) {
    super(PROBLEMS[code].detail, options);
    this.code = code;
  }

  /** The text for the log. The message of a key ring's failure is the application's, so only its kind appears. */
  get warning() {
    return this.cause ? `${this.message} (${this.cause.kind ?? this.cause.message})` : this.message;
  }

  response({ profile, problemBase, challenge, retryAfterSeconds, keyHeader }) {
    const { outcome, type } = PROBLEMS[this.code];
    const status = outcome === "conflict" && profile === "ietf" ? 422 : PROBLEMS[this.code].status;
    const texts = [TITLES[type] ?? STATUS_CODES[status], this.message];
    const [title, detail] = texts.map((text) => text.replace("Idempotency-Key", () => keyHeader));
    const { headers, body } = document(status, title, detail, type && problemBase + type);
    if (status === 405) headers.allow = METHODS.join(", ");
    if (status === 401 && challenge) headers["www-authenticate"] = challenge;
    if (status === 503 || outcome === "pending") headers["retry-after"] = retryAfterSeconds;
    return { outcome, status, headers, body, cause: this.cause };
  }
}

function document(status, title, detail, type) {
  // Stripe's SDKs raise an error only for a document with this member.
  const error = { type: type ? "idempotency_error" : status >= 500 ? "api_error" : "invalid_request_error", message: detail };
  const body = Buffer.from(JSON.stringify({ type: type ?? "about:blank", title, status, detail, error }));
  return { status, headers: { "content-type": "application/problem+json" }, body };
}

/**
 * Returns the replacement for a 3xx or 4xx that is too large to store, because any caller can provoke one.
 * For another status, it throws `problem`. A success without its body would be a wrong result.
 */
function statusOnly(status, problem) {
  if (status < 300 || status >= 500) throw problem;
  const response = document(status, STATUS_CODES[status] ?? "Error", STATUS_ONLY);
  return status === 304 ? { ...response, body: Buffer.alloc(0) } : response;
}

module.exports = { METHODS, PROBLEMS, Problem, statusOnly };
