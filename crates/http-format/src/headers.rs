//! The response headers that the layer stores, may store, or may use to mark a replay.

use http::HeaderName;
use http::header::{self, CONTENT_LANGUAGE, CONTENT_TYPE, ETAG, LAST_MODIFIED};

/// A header's number in the envelope is its index here plus one.
pub const STORED_HEADERS: [HeaderName; 4] = [CONTENT_TYPE, CONTENT_LANGUAGE, ETAG, LAST_MODIFIED];

/// Storable headers that cannot mark a replay. The layer would set them to `true` on replays and remove them from first
/// responses.
const RESERVED_HEADERS: [HeaderName; 27] = [
    header::ACCEPT_RANGES,
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
    header::ACCESS_CONTROL_EXPOSE_HEADERS,
    header::AGE,
    header::ALLOW,
    header::CACHE_CONTROL,
    header::CONTENT_DISPOSITION,
    header::CONTENT_LOCATION,
    header::CONTENT_SECURITY_POLICY,
    header::DATE,
    header::EXPIRES,
    header::LINK,
    header::LOCATION,
    header::PRAGMA,
    header::REFERRER_POLICY,
    header::REFRESH,
    header::RETRY_AFTER,
    header::SERVER,
    header::STRICT_TRANSPORT_SECURITY,
    header::VARY,
    header::VIA,
    header::WARNING,
    header::X_CONTENT_TYPE_OPTIONS,
    header::X_FRAME_OPTIONS,
    header::X_XSS_PROTECTION,
    HeaderName::from_static("idempotency-key"),
];

/// Whether the layer may mark a replay with this header.
pub fn can_mark_replay(name: &HeaderName) -> bool {
    can_store(name) && !RESERVED_HEADERS.contains(name) && !is_private(name)
}

/// These carry credentials, describe one connection, or describe bytes other than the stored body.
const UNSTORABLE_HEADERS: [&str; 19] = [
    "authentication-info",
    "authorization",
    "connection",
    "content-encoding",
    "content-length",
    "content-range",
    "cookie",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authentication-info",
    "proxy-authorization",
    "proxy-connection",
    "set-cookie",
    "set-cookie2",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "www-authenticate",
];

/// The Node package marks a stored error with such a name. The mark must not reach a client.
pub fn is_private(name: &HeaderName) -> bool {
    name.as_str().starts_with("idemd-")
}

/// Whether an envelope may have this named header. The envelope has one byte for its length.
pub fn can_store(name: &HeaderName) -> bool {
    name.as_str().len() <= usize::from(u8::MAX)
        && !STORED_HEADERS.contains(name)
        && !UNSTORABLE_HEADERS.contains(&name.as_str())
}
