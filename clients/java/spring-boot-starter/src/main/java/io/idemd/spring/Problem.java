package io.idemd.spring;

import io.idemd.spring.StoredResponse.Header;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import org.springframework.http.HttpStatus;

/** The problem documents (RFC 9457) of a controller. A document that the other adapters have too has their text. */
enum Problem {
    UNAUTHENTICATED(401, "The request has no authenticated subject."),
    KEY_MISSING(400, Kind.BAD_KEY, "Send one Idempotency-Key header."),
    KEY_REPEATED(400, Kind.BAD_KEY, "There is more than one Idempotency-Key header."),
    KEY_EMPTY(400, Kind.BAD_KEY, "The Idempotency-Key is empty."),
    KEY_INVALID(
            400,
            Kind.BAD_KEY,
            "The Idempotency-Key must be 1 to 255 printable ASCII characters without spaces, optionally quoted."),
    CREATED_AT_INVALID(
            400,
            Kind.BAD_KEY,
            "This service needs the creation time of the request, usually as an Idempotency-Key that is a UUIDv7."
                    + " The time must be from 2001 to 60 seconds in the future."),
    SCOPE_INVALID(500, "The service is misconfigured: the scope is empty or too long."),
    REQUEST_TOO_LARGE(413, "The request body is over the limit. The handler did not run."),
    REQUEST_BROKEN(400, "The request body ended early. The handler did not run."),
    LENGTH_REQUIRED(
            411, "The request has no length, and its body is empty or was already read. Send Content-Length: 0."),
    BODY_CONSUMED(
            500,
            "The service is misconfigured: a filter has read the request body. That filter must pass on a"
                    + " request with the whole body and its length, or @Idempotent needs a fingerprint."),
    PENDING(
            409,
            Kind.IN_PROGRESS,
            "The first request is still running or has failed. Retry later with the same key and request."),
    ABANDONED(
            409,
            Kind.ABANDONED,
            "The first request did not finish and may have taken effect."
                    + " Retry with the same key after the service has resolved it."),
    FORGOTTEN(
            409,
            Kind.ABANDONED,
            "An earlier request with this key may have taken effect, and its record may be lost."
                    + " The service must check its effect before it can run the request."),
    CONFLICT(
            409,
            Kind.REUSED,
            "The method, URI, content type or body differs from the first request with this key,"
                    + " which may have taken effect. A retry must repeat that request exactly."),
    STORE_UNAVAILABLE(503, "The idempotency store is unavailable. The handler did not run."),
    COMPLETION_UNKNOWN(
            503, "The handler ran, but it is unclear whether its response was stored. Retry with the same key."),
    COMPLETION_REFUSED(
            500,
            "The handler ran, but its response was not stored: the record has expired, or was deleted or resolved."),
    UNSTORABLE(500, "The handler ran, but its response cannot be stored. Do not retry with a new key."),
    ROLLED_BACK(500, "The handler ran, but its transaction was rolled back. Do not retry with a new key."),
    MALFORMED_ENVELOPE(500, "The stored response cannot be read. The handler did not run."),
    RESPONSE_TOO_LARGE(500, "The handler ran, but its response body is over the limit."),
    HEADERS_TOO_LARGE(500, "The handler ran, but the headers to store exceed 8192 bytes.");

    private record Kind(String type, String title) {
        static final Kind BAD_KEY = new Kind("missing-or-invalid", "Idempotency-Key is missing or invalid");
        static final Kind REUSED = new Kind("reused", "Idempotency-Key was used for another request");
        static final Kind IN_PROGRESS = new Kind("in-progress", "A request with this Idempotency-Key is in progress");
        static final Kind ABANDONED = new Kind("abandoned", "A request with this Idempotency-Key was abandoned");
    }

    private final int status;
    private final Kind kind;
    private final String detail;

    Problem(int status, String detail) {
        this(status, null, detail);
    }

    Problem(int status, Kind kind, String detail) {
        this.status = status;
        this.kind = kind;
        this.detail = detail;
    }

    StoredResponse response(IdemdProperties.Profile profile) {
        return document(this == CONFLICT && profile == IdemdProperties.Profile.IETF ? 422 : status, kind, detail);
    }

    /** Replaces a 3xx or 4xx that is too large. */
    static StoredResponse onlyStatus(int status) {
        return document(status, null, "The response is too large to store, so only its status is stored.");
    }

    /** Returns the attribute of the span. */
    String outcome() {
        return switch (this) {
            case PENDING -> "pending";
            case ABANDONED, FORGOTTEN -> "abandoned";
            case CONFLICT -> "conflict";
            case SCOPE_INVALID, BODY_CONSUMED -> "refused";
            default -> status < 500 ? "refused" : status == 503 ? "unavailable" : "failed";
        };
    }

    private static StoredResponse document(int status, Kind kind, String detail) {
        String type = kind == null ? "about:blank" : "urn:idem:http:problem:" + kind.type();
        HttpStatus known = HttpStatus.resolve(status);
        String title = kind != null ? kind.title() : known != null ? known.getReasonPhrase() : "Error";
        // Stripe's SDKs raise an error only for a document with the member "error".
        String error = kind != null ? "idempotency_error" : status >= 500 ? "api_error" : "invalid_request_error";
        String document = """
        {"type":"%s","title":"%s","status":%s,"detail":"%s","error":{"type":"%s","message":"%s"}}\
        """.formatted(type, title, status, detail, error, detail);
        var headers = new ArrayList<Header>();
        headers.add(new Header("content-type", "application/problem+json"));
        if (status == 503 || kind == Kind.IN_PROGRESS) {
            headers.add(new Header("retry-after", "1"));
        }
        byte[] body = StoredResponse.allowsBody(status) ? document.getBytes(StandardCharsets.US_ASCII) : new byte[0];
        return new StoredResponse(status, headers, body);
    }
}
