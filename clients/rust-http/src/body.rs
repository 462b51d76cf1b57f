//! Buffers request and response bodies in memory, up to a limit.
//!
//! Bodies cannot be streamed: the layer hashes a request before BEGIN, and stores a response before sending it.
//!
//! Each frame calls [`consume_budget`]. Otherwise an endless stream of empty frames would never yield, and no timeout
//! could fire.

use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, EXPECT, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderValue, Response, StatusCode, response};
use http_body::Body;
use http_body_util::BodyExt;
use idem_http_format::envelope::has_no_body;
use tokio::task::coop::consume_budget;

use crate::codings;

/// Initial buffer size for a body of unknown length.
const INITIAL_CAPACITY: usize = 4096;

/// Limits for draining an oversized request. Without draining, a client that is still writing would see a connection
/// reset instead of the 413.
const DRAIN_BYTES_MAX: u64 = 16 * 1024 * 1024;
const DRAIN_TIME_MAX: Duration = Duration::from_secs(2);

/// The reason for rejecting a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestError {
    TooLarge,
    Length,
    Broken,
    /// The request has a length, and outer code has left an empty body.
    Consumed,
    /// The request has chunks, and outer code has left an empty body. It may have been empty from the start.
    MaybeConsumed,
}

/// The reason why a response cannot be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResponseError {
    Informational,
    EventStream,
    Encoded,
    Partial,
    Trailers,
    TooLarge,
    Broken,
}

/// Reads a request body of at most `limit` bytes.
///
/// A body of known length gets an exact allocation and must match that length. Trailers are dropped: they are not in
/// the fingerprint, so the handler must not see them.
pub(crate) async fn read_request<B: Body>(
    headers: &HeaderMap,
    body: B,
    limit: usize,
) -> Result<Bytes, RequestError> {
    let known = known_length(headers, &body)?;
    let mut body = pin!(body);
    let capacity = match known {
        Some(length) => match usize::try_from(length) {
            Ok(length) if length <= limit => length,
            _ => {
                // Draining helps only if it can reach the end. With `Expect`, polling the body would send "100
                // Continue" and invite the upload.
                if length <= DRAIN_BYTES_MAX && !expects_continue(headers) {
                    drain(body).await;
                }
                return Err(RequestError::TooLarge);
            }
        },
        None => INITIAL_CAPACITY.min(limit),
    };
    let mut bytes = Vec::with_capacity(capacity);
    while let Some(frame) = body.frame().await {
        consume_budget().await;
        let Ok(frame) = frame else {
            return Err(RequestError::Broken);
        };
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if data.remaining() > limit - bytes.len() {
            drop(data);
            drain(body).await;
            return Err(RequestError::TooLarge);
        }
        bytes.put(data);
    }
    let length = u64::try_from(bytes.len()).expect("a length in memory fits 64 bits");
    match known {
        Some(known) if known != length => return Err(RequestError::Length),
        Some(_) => {}
        // After an HTTP/2 reset with NO_ERROR, hyper ends the body as if it were complete. It notices the reset only
        // while the service is pending. Yielding once lets hyper drop a truncated request before BEGIN.
        None => tokio::task::yield_now().await,
    }
    Ok(Bytes::from(bytes))
}

fn expects_continue(headers: &HeaderMap) -> bool {
    headers.get_all(EXPECT).iter().any(|value| {
        value
            .as_bytes()
            .trim_ascii()
            .eq_ignore_ascii_case(b"100-continue")
    })
}

/// The body length according to the transport and `Content-Length`. Conflicting lengths are rejected, because a proxy
/// may have used either. Only digits are valid: Rust parses `+5`, but HTTP does not allow it.
fn known_length<B: Body>(headers: &HeaderMap, body: &B) -> Result<Option<u64>, RequestError> {
    let exact = body.size_hint().exact();
    // All requests whose body was taken would otherwise have one fingerprint, and get each other's responses.
    if exact == Some(0) && headers.contains_key(TRANSFER_ENCODING) {
        return Err(RequestError::MaybeConsumed);
    }
    let mut known = exact;
    for header in headers.get_all(CONTENT_LENGTH) {
        let length = header
            .to_str()
            .ok()
            .filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))
            .and_then(|text| text.parse::<u64>().ok())
            .ok_or(RequestError::Length)?;
        if exact == Some(0) && length > 0 {
            return Err(RequestError::Consumed);
        }
        if known.is_some_and(|known| known != length) {
            return Err(RequestError::Length);
        }
        known = Some(length);
    }
    Ok(known)
}

async fn drain<B: Body>(mut body: Pin<&mut B>) {
    let read = async {
        let mut left = DRAIN_BYTES_MAX;
        while let Some(Ok(frame)) = body.frame().await {
            consume_budget().await;
            let bytes = frame.data_ref().map_or(0, |data| data.remaining());
            left = left.saturating_sub(u64::try_from(bytes).unwrap_or(u64::MAX));
            if left == 0 {
                return;
            }
        }
    };
    // The caller replies 413 even if draining times out.
    let _ = tokio::time::timeout(DRAIN_TIME_MAX, read).await;
}

/// Buffers a response body of at most `limit` bytes, and decompresses it. Rejects responses that cannot be replayed.
pub(crate) async fn capture<B: Body>(
    response: Response<B>,
    limit: usize,
) -> Result<(response::Parts, Bytes), ResponseError> {
    let (mut parts, body) = response.into_parts();
    if parts.status.is_informational() {
        return Err(ResponseError::Informational);
    }
    if parts.headers.get_all(CONTENT_TYPE).iter().any(is_event_stream) {
        return Err(ResponseError::EventStream);
    }
    // Its body has no meaning without `Content-Range`, which is not stored.
    if parts.status == StatusCode::PARTIAL_CONTENT {
        return Err(ResponseError::Partial);
    }
    if has_no_body(parts.status) {
        return Ok((parts, Bytes::new()));
    }
    let hint = body.size_hint();
    let limit_bytes = u64::try_from(limit).unwrap_or(u64::MAX);
    if hint.lower() > limit_bytes {
        return Err(ResponseError::TooLarge);
    }
    let capacity = hint.exact().and_then(|length| usize::try_from(length).ok());
    let mut bytes = Vec::with_capacity(capacity.unwrap_or_else(|| INITIAL_CAPACITY.min(limit)));
    let mut body = pin!(body);
    while let Some(frame) = body.frame().await {
        consume_budget().await;
        let Ok(frame) = frame else {
            return Err(ResponseError::Broken);
        };
        let Ok(data) = frame.into_data() else {
            return Err(ResponseError::Trailers);
        };
        if data.remaining() > limit - bytes.len() {
            return Err(ResponseError::TooLarge);
        }
        bytes.put(data);
    }
    let bytes = codings::decode(&mut parts.headers, bytes, limit).map_err(|_| ResponseError::Encoded)?;
    if bytes.len() > limit {
        return Err(ResponseError::TooLarge);
    }
    Ok((parts, Bytes::from(bytes)))
}

fn is_event_stream(value: &HeaderValue) -> bool {
    let name = value
        .as_bytes()
        .split(|byte| *byte == b';')
        .next()
        .unwrap_or_default();
    name.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")
}
