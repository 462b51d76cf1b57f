package io.idemd.spring;

import io.idemd.spring.StoredResponse.Header;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import org.springframework.http.HttpStatus;

/** The problem documents (RFC 9457) of a controller. Apart from UNSTORABLE and ROLLED_BACK, the bytes equal those of the HTTP layers. */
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
                    + " The time must be from 1970 to 60 seconds in the future."),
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
            "An earlier request with this key may have been forgotten, and may have taken effect."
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
    HOLD_ENDED(500, "The handler did not finish before the hold ended.");

    private record Kind(String type, String title) {
        static final Kind BAD_KEY = new Kind("missing-or-invalid", "Idempotency-Key is missing or invalid");
        static final Kind REUSED = new Kind("reused", "Idempotency-Key was used for another request");
        static final Kind IN_PROGRESS = new Kind("in-progress", "A request with this Idempotency-Key is in progress");
        static final Kind ABANDONED = new Kind("abandoned", "A request with this Idempotency-Key was abandoned");
    }

    private final int status;
    private final String document;

    Problem(int status, String detail) {
        this(status, null, detail);
    }

    Problem(int status, Kind kind, String detail) {
        String type = kind == null ? "about:blank" : "urn:idem:http:problem:" + kind.type();
        String title = kind == null ? HttpStatus.valueOf(status).getReasonPhrase() : kind.title();
        // Stripe's SDKs raise an error only for a document with the member "error".
        String error = kind != null ? "idempotency_error" : status >= 500 ? "api_error" : "invalid_request_error";
        this.status = status;
        this.document = """
        {"type":"%s","title":"%s","status":%s,"detail":"%s","error":{"type":"%s","message":"%s"}}\
        """.formatted(type, title, status, detail, error, detail);
    }

    StoredResponse response() {
        var headers = new ArrayList<Header>();
        headers.add(new Header("Content-Type", "application/problem+json"));
        if (status == 503 || this == PENDING) {
            headers.add(new Header("Retry-After", "1"));
        }
        return new StoredResponse(status, headers, document.getBytes(StandardCharsets.US_ASCII));
    }
}
