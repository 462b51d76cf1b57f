"""The error responses, as problem documents (RFC 9457). No document quotes the request."""

import json
from enum import Enum
from http.client import responses

METHODS = ("POST", "PUT", "PATCH", "DELETE")
KEY_HEADER = "Idempotency-Key"

# Python's reason phrases differ between its versions.
_TITLES = {
    400: "Bad Request",
    401: "Unauthorized",
    405: "Method Not Allowed",
    411: "Length Required",
    413: "Payload Too Large",
    500: "Internal Server Error",
    503: "Service Unavailable",
    "missing-or-invalid": "Idempotency-Key is missing or invalid",
    "reused": "Idempotency-Key was used for another request",
    "in-progress": "A request with this Idempotency-Key is in progress",
    "abandoned": "A request with this Idempotency-Key was abandoned",
}


class Problem(Enum):
    METHOD = 405, "This resource accepts only POST, PUT, PATCH and DELETE."
    NESTED = 500, "The service is misconfigured: this route has two idempotency layers."
    UNAUTHENTICATED = 401, "The request has no authenticated subject."
    SCOPE = 500, "The service is misconfigured: the scope is empty or too long."
    PRINCIPAL = 500, "The service is misconfigured: the principal is too long."
    KEY_MISSING = 400, "Send one Idempotency-Key header.", "missing-or-invalid"
    KEY_REPEATED = 400, "There is more than one Idempotency-Key header.", "missing-or-invalid"
    KEY_EMPTY = 400, "The Idempotency-Key is empty.", "missing-or-invalid"
    KEY_INVALID = (
        400,
        "The Idempotency-Key must be 1 to 255 printable ASCII characters without spaces, optionally quoted.",
        "missing-or-invalid",
    )
    CREATED_AT = (
        400,
        "This service needs the creation time of the request, usually as an Idempotency-Key that is a UUIDv7. "
        "The time must be from 2001 to 60 seconds in the future.",
        "missing-or-invalid",
    )
    PATH = 400, "The path is longer than 8192 bytes."
    QUERY = 400, "The query is longer than 8192 bytes."
    CONTENT_TYPE = 400, "The Content-Type is longer than 8192 bytes."
    CONTENT_TYPE_REPEATED = 400, "There is more than one Content-Type header."
    REQUEST_TOO_LARGE = 413, "The request body is over the limit. The handler did not run."
    REQUEST_LENGTH = 400, "The Content-Length is invalid or does not match the body. The handler did not run."
    REQUEST_BROKEN = 400, "The request body ended early. The handler did not run."
    BODY_READ = (
        500,
        "The service is misconfigured: an outer layer has read the body, and must put it back. "
        "The handler did not run.",
    )
    LENGTH_REQUIRED = (
        411,
        "Send an empty body with Content-Length: 0. "
        "If it was not empty, an outer layer of the service has read it, and must put it back.",
    )
    TOO_MANY_IN_FLIGHT = 503, "Too many requests are in flight. The handler did not run."
    STORE_UNAVAILABLE = 503, "The idempotency store is unavailable. The handler did not run."
    PENDING = (
        409,
        "The first request is still running or has failed. Retry later with the same key and request.",
        "in-progress",
    )
    ABANDONED = (
        409,
        "The first request did not finish and may have taken effect. "
        "Retry with the same key after the service has resolved it.",
        "abandoned",
    )
    FORGOTTEN = (
        409,
        "An earlier request with this key may have taken effect, and its record may be lost. "
        "The service must check its effect before it can run the request.",
        "abandoned",
    )
    REUSED = (
        409,
        "The method, URI, content type or body differs from the first request with this key, "
        "which may have taken effect. A retry must repeat that request exactly.",
        "reused",
    )
    ENVELOPE_VERSION = 500, "The stored response was written by another version. The handler did not run."
    ENVELOPE_MALFORMED = 500, "The stored response cannot be read. The handler did not run."
    INFORMATIONAL = 500, "The handler switched protocols or returned a 1xx status, which cannot be replayed."
    EVENT_STREAM = 500, "The handler returned text/event-stream, which cannot be replayed."
    ENCODED = 500, "The handler ran, but its Content-Encoding is not valid gzip, deflate, br or zstd."
    PARTIAL = 500, "The handler returned 206 Partial Content, which cannot be replayed."
    TRAILERS = 500, "The handler returned trailers, which cannot be replayed."
    RESPONSE_TOO_LARGE = 500, "The handler ran, but its response body is over the limit."
    HEADER_BYTES = 500, "The handler ran, but the headers to store exceed 8192 bytes."
    HEADER_VALUES = 500, "The handler ran, but the headers to store have more than 255 values."
    RESPONSE_BROKEN = 500, "The handler ran, but its response body ended in an error."
    ROLLED_BACK = 500, "The handler ran, but its transaction was rolled back. Do not retry with a new key."
    HOLD_ENDED = 500, "The handler did not finish before the hold ended."
    COMPLETION_UNKNOWN = (
        503,
        "The handler ran, but it is unclear whether its response was stored. Retry with the same key.",
    )
    COMPLETION_REFUSED = (
        500,
        "The handler ran, but its response was not stored: the record has expired, or was deleted or resolved.",
    )

    def __init__(self, status: int, detail: str, type_suffix: str | None = None) -> None:
        self.status = status
        self.detail = detail
        self.type_suffix = type_suffix

    @property
    def outcome(self) -> str:
        """The metric label for a request that passed validation."""
        outcomes = {"in-progress": "pending", "abandoned": "abandoned", "reused": "conflict"}
        return outcomes.get(self.type_suffix or "", "unavailable" if self.status == 503 else "failed")

    def document(self, status: int, base: str, key_header: str) -> bytes:
        title = _TITLES[self.type_suffix or status].replace(KEY_HEADER, key_header)
        problem_type = base + self.type_suffix if self.type_suffix else None
        return _document(status, title, self.detail.replace(KEY_HEADER, key_header), problem_type)


OVERFLOWS = (Problem.RESPONSE_TOO_LARGE, Problem.HEADER_BYTES, Problem.HEADER_VALUES)


def status_only_document(status: int) -> bytes:
    """Replaces the body of a response that exceeds a limit."""
    title = _TITLES.get(status) or responses.get(status, "Unknown Status")
    return _document(status, title, "The response is too large to store, so only its status is stored.", None)


def _document(status: int, title: str, detail: str, problem_type: str | None) -> bytes:
    kind = "idempotency_error" if problem_type else "api_error" if status >= 500 else "invalid_request_error"
    fields = {
        "type": problem_type or "about:blank",
        "title": title,
        "status": status,
        "detail": detail,
        # Stripe's SDKs treat a document without this member as a result.
        "error": {"type": kind, "message": detail},
    }
    return json.dumps(fields, separators=(",", ":")).encode()


class ProblemError(Exception):
    """Ends a request with a problem document. This exception never passes through the application."""

    def __init__(self, problem: Problem) -> None:
        super().__init__(problem.detail)
        self.problem = problem
