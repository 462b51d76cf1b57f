//! The layer's error responses, as problem documents (RFC 9457).
//!
//! Four problems have a `type`: the key is invalid or reused, or its operation is in progress or abandoned. The rest use
//! `about:blank`. No document quotes the request.
//!
//! Stripe's SDKs raise an error only for a document with the member `error`, whatever its status is.

use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use idem_http_format::envelope::EnvelopeError;

use crate::body::{RequestError, ResponseError};
use crate::extensions::Unfinished;
use crate::fingerprint::Field;
use crate::key::{IDEMPOTENCY_KEY, KeyError};
use crate::policy::{Profile, Settings};

/// The value of the `Allow` header.
const METHODS: &str = "POST, PUT, PATCH, DELETE";

/// An error response that the layer generates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// An outer layer has already begun an operation with this key.
    NestedLayer,
    Method,
    Unauthenticated,
    InvalidPrincipal,
    InvalidScope,
    /// The closure for the principal, the scope, the creation time or the note panicked.
    CallerPanicked,
    NoteTooLong,
    Key(KeyError),
    FieldTooLong(Field),
    RepeatedContentType,
    Body(RequestError),
    Randomness,
    TooManyInFlight,
    /// BEGIN failed, or its reply was lost.
    StoreUnavailable,
    KeyUnavailable,
    KeyDestroyed,
    Undecryptable,
    Pending,
    /// The hold of the first attempt has ended, and its effect is unknown.
    Abandoned,
    /// The store has no record, but may have lost one.
    Forgotten,
    Reused,
    Envelope(EnvelopeError),
    /// The handler ran, but its response cannot be stored.
    Unstorable(ResponseError),
    /// Replaces a 3xx or 4xx that is too large to store.
    Shortened(StatusCode),
    /// Only the gateway has a timeout.
    Timeout,
    HoldEnded,
    /// The runtime is shutting down.
    Interrupted,
    /// COMPLETE was rejected, or got no reply in time.
    CompletionUnknown,
    /// The reply to COMPLETE was 0.
    CompletionRefused,
}

/// A problem document like those of the layer, with the type `about:blank`. Send it as `application/problem+json`.
pub fn problem_document(status: StatusCode, detail: &str) -> String {
    document(None, status.canonical_reason().unwrap_or("Error"), status, detail)
}

/// Only `detail` needs JSON escaping: `problem_base` was validated, and the rest is constant.
fn document(type_uri: Option<&str>, title: &str, status: StatusCode, detail: &str) -> String {
    let kind = match type_uri {
        Some(_) => "idempotency_error",
        None if status.is_server_error() => "api_error",
        None => "invalid_request_error",
    };
    let (type_uri, detail) = (type_uri.unwrap_or("about:blank"), serde_json::Value::from(detail));
    format!(
        "{{\"type\":\"{type_uri}\",\"title\":\"{title}\",\"status\":{},\"detail\":{detail},\
         \"error\":{{\"type\":\"{kind}\",\"message\":{detail}}}}}",
        status.as_u16(),
    )
}

impl Problem {
    pub(crate) fn response(self, settings: &Settings) -> Response<Bytes> {
        let status = self.status(settings);
        let type_uri = self
            .type_suffix()
            .map(|suffix| format!("{}{suffix}", settings.problem_base));
        let mut body = document(type_uri.as_deref(), self.title(status), status, self.detail());
        // The header name was validated, so it needs no JSON escaping.
        if settings.key_header != IDEMPOTENCY_KEY {
            body = body.replace("Idempotency-Key", settings.key_header.as_str());
        }
        let mut response = Response::new(Bytes::from(body));
        *response.status_mut() = status;
        match self {
            Problem::Timeout | Problem::HoldEnded => response.extensions_mut().insert(Unfinished::TimedOut),
            Problem::Unstorable(ResponseError::Broken) => {
                response.extensions_mut().insert(Unfinished::BrokenBody)
            }
            _ => None,
        };
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        match self {
            Problem::Method => {
                headers.insert(ALLOW, HeaderValue::from_static(METHODS));
            }
            Problem::Unauthenticated => {
                if let Some(challenge) = &settings.challenge {
                    headers.insert(WWW_AUTHENTICATE, challenge.clone());
                }
            }
            Problem::Pending
            | Problem::TooManyInFlight
            | Problem::StoreUnavailable
            | Problem::KeyUnavailable
            | Problem::CompletionUnknown => {
                headers.insert(RETRY_AFTER, HeaderValue::from(settings.retry_after_seconds));
            }
            _ => {}
        }
        response
    }

    fn status(self, settings: &Settings) -> StatusCode {
        match self {
            Problem::Method => StatusCode::METHOD_NOT_ALLOWED,
            Problem::Unauthenticated => StatusCode::UNAUTHORIZED,
            Problem::Key(_) | Problem::FieldTooLong(_) | Problem::RepeatedContentType => {
                StatusCode::BAD_REQUEST
            }
            Problem::Body(RequestError::TooLarge) => StatusCode::PAYLOAD_TOO_LARGE,
            Problem::Body(RequestError::Length | RequestError::Broken) => StatusCode::BAD_REQUEST,
            Problem::Body(RequestError::MaybeConsumed) => StatusCode::LENGTH_REQUIRED,
            Problem::Shortened(status) => status,
            Problem::TooManyInFlight
            | Problem::StoreUnavailable
            | Problem::CompletionUnknown
            | Problem::KeyUnavailable
            | Problem::Interrupted => StatusCode::SERVICE_UNAVAILABLE,
            Problem::Reused if settings.profile == Profile::Ietf => StatusCode::UNPROCESSABLE_ENTITY,
            Problem::Pending | Problem::Abandoned | Problem::Forgotten | Problem::Reused => {
                StatusCode::CONFLICT
            }
            Problem::NestedLayer
            | Problem::InvalidPrincipal
            | Problem::InvalidScope
            | Problem::CallerPanicked
            | Problem::NoteTooLong
            | Problem::Body(RequestError::Consumed)
            | Problem::Randomness
            | Problem::KeyDestroyed
            | Problem::Undecryptable
            | Problem::Envelope(_)
            | Problem::Unstorable(_)
            | Problem::Timeout
            | Problem::HoldEnded
            | Problem::CompletionRefused => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    fn type_suffix(self) -> Option<&'static str> {
        match self {
            Problem::Key(_) => Some("missing-or-invalid"),
            Problem::Reused => Some("reused"),
            Problem::Pending => Some("in-progress"),
            Problem::Abandoned | Problem::Forgotten => Some("abandoned"),
            _ => None,
        }
    }

    /// For `about:blank`, RFC 9457 recommends the reason phrase of the status.
    fn title(self, status: StatusCode) -> &'static str {
        match self {
            Problem::Key(_) => "Idempotency-Key is missing or invalid",
            Problem::Reused => "Idempotency-Key was used for another request",
            Problem::Pending => "A request with this Idempotency-Key is in progress",
            Problem::Abandoned | Problem::Forgotten => "A request with this Idempotency-Key was abandoned",
            _ => status.canonical_reason().unwrap_or("Error"),
        }
    }

    pub(crate) fn detail(self) -> &'static str {
        match self {
            Problem::Method => "This resource accepts only POST, PUT, PATCH and DELETE.",
            Problem::NestedLayer => "The service is misconfigured: this route has two idempotency layers.",
            Problem::Unauthenticated => "The request has no authenticated subject.",
            Problem::InvalidScope => "The service is misconfigured: the scope is empty or too long.",
            Problem::InvalidPrincipal => "The service is misconfigured: the principal is too long.",
            Problem::CallerPanicked => {
                "The callback for the principal, the scope, the creation time or the note panicked. The handler did not run."
            }
            Problem::NoteTooLong => {
                "The service is misconfigured: the route's name and the note have more than 256 bytes. The handler did not run."
            }
            Problem::Key(KeyError::Missing) => "Send one Idempotency-Key header.",
            Problem::Key(KeyError::Repeated) => "There is more than one Idempotency-Key header.",
            Problem::Key(KeyError::Empty) => "The Idempotency-Key is empty.",
            Problem::Key(KeyError::Invalid) => {
                "The Idempotency-Key must be 1 to 255 printable ASCII characters without spaces, optionally quoted."
            }
            Problem::Key(KeyError::CreationTime) => {
                "This service needs the creation time of the request, usually as an Idempotency-Key that is a UUIDv7. The time must be from 2001 to 60 seconds in the future."
            }
            Problem::FieldTooLong(Field::Path) => "The path is longer than 8192 bytes.",
            Problem::FieldTooLong(Field::Query) => "The query is longer than 8192 bytes.",
            Problem::FieldTooLong(Field::ContentType) => "The Content-Type is longer than 8192 bytes.",
            Problem::RepeatedContentType => "There is more than one Content-Type header.",
            Problem::Body(RequestError::TooLarge) => {
                "The request body is over the limit. The handler did not run."
            }
            Problem::Body(RequestError::Length) => {
                "The Content-Length is invalid or does not match the body. The handler did not run."
            }
            Problem::Body(RequestError::Broken) => "The request body ended early. The handler did not run.",
            Problem::Body(RequestError::Consumed) => {
                "The service is misconfigured: an outer layer has read the body, and must put it back. The handler did not run."
            }
            Problem::Body(RequestError::MaybeConsumed) => {
                "Send an empty body with Content-Length: 0. If it was not empty, an outer layer of the service has read it, and must put it back."
            }
            Problem::Randomness => "The service cannot get random bytes. The handler did not run.",
            Problem::Shortened(_) => "The response is too large to store, so only its status is stored.",
            Problem::TooManyInFlight => "Too many requests are in flight. The handler did not run.",
            Problem::StoreUnavailable => "The idempotency store is unavailable. The handler did not run.",
            Problem::KeyUnavailable => "The encryption key is unavailable. The handler did not run.",
            Problem::KeyDestroyed => {
                "The encryption key was destroyed, so its stored responses are erased. The handler did not run."
            }
            Problem::Undecryptable => "The stored response cannot be decrypted. The handler did not run.",
            Problem::Pending => {
                "The first request is still running or has failed. Retry later with the same key and request."
            }
            Problem::Abandoned => {
                "The first request did not finish and may have taken effect. Retry with the same key after the service has resolved it."
            }
            Problem::Forgotten => {
                "An earlier request with this key may have taken effect, and its record may be lost. The service must check its effect before it can run the request."
            }
            Problem::Reused => {
                "The method, URI, content type or body differs from the first request with this key, which may have taken effect. A retry must repeat that request exactly."
            }
            Problem::Envelope(EnvelopeError::Version(_)) => {
                "The stored response was written by another version. The handler did not run."
            }
            Problem::Envelope(EnvelopeError::Malformed) => {
                "The stored response cannot be read. The handler did not run."
            }
            Problem::Envelope(EnvelopeError::Headers) => {
                "The handler ran, but the headers to store exceed 8192 bytes."
            }
            Problem::Envelope(EnvelopeError::HeaderValues) => {
                "The handler ran, but the headers to store have more than 255 values."
            }
            Problem::Unstorable(error) => unstorable_detail(error),
            Problem::Timeout => "The handler did not finish within the response timeout.",
            Problem::HoldEnded => "The handler did not finish before the hold ended.",
            Problem::Interrupted => "The service is shutting down.",
            Problem::CompletionUnknown => {
                "The handler ran, but it is unclear whether its response was stored. Retry with the same key."
            }
            Problem::CompletionRefused => {
                "The handler ran, but its response was not stored: the record has expired, or was deleted or resolved."
            }
        }
    }
}

fn unstorable_detail(error: ResponseError) -> &'static str {
    match error {
        ResponseError::Informational => {
            "The handler switched protocols or returned a 1xx status, which cannot be replayed."
        }
        ResponseError::EventStream => "The handler returned text/event-stream, which cannot be replayed.",
        ResponseError::Encoded => {
            "The handler ran, but its Content-Encoding is not valid gzip, deflate, br or zstd."
        }
        ResponseError::Partial => "The handler returned 206 Partial Content, which cannot be replayed.",
        ResponseError::Trailers => "The handler returned trailers, which cannot be replayed.",
        ResponseError::TooLarge => "The handler ran, but its response body is over the limit.",
        ResponseError::Broken => "The handler ran, but its response body ended in an error.",
    }
}
