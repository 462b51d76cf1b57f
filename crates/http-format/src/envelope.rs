//! The envelope: the binary format of a stored response.
//!
//! ```text
//! version  u8            1
//! status   u16
//! headers  u8            count
//!   each:  u8            1 Content-Type, 2 Content-Language, 3 ETag, 4 Last-Modified, 5 named; in this order
//!          u8, bytes     only after 5: the length of the name, and the name in lower case
//!          u16           length of the value
//!          bytes         the value
//! body     u32           length
//!          bytes         the body; no trailing bytes
//! ```
//! Numbers are big-endian. Golden bytes pin the format, because records outlive a release. A new layout needs a new
//! version. An unknown version is an error, and the handler does not run again.
//!
//! Only `replay_headers` adds named headers. A replayed `Set-Cookie` would leak a session, and caching or security
//! headers could be stale. Outer layers add their headers to replays too.

use bytes::{Buf, Bytes};
use http::header::{CONNECTION, CONTENT_LENGTH, TRAILER, TRANSFER_ENCODING};
use http::{HeaderName, HeaderValue, Response, StatusCode, response};

use crate::headers::{STORED_HEADERS, can_store, is_private};
use crate::limits::{BODY_BYTES_MAX, FIELD_BYTES_MAX};

const VERSION: u8 = 1;
const NAMED_HEADER: u8 = 5;

/// The reason why an envelope cannot be built or decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnvelopeError {
    /// An unknown version, possibly from a newer release.
    Version(u8),
    /// The bytes do not follow the format.
    Malformed,
    /// The stored header values exceed 8192 bytes in total.
    Headers,
    /// There are more than 255 stored header values.
    HeaderValues,
}

/// The stored parts of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredResponse {
    status: StatusCode,
    headers: Vec<(HeaderName, HeaderValue)>,
    body: Bytes,
}

impl StoredResponse {
    /// Selects the parts to store, with the `named` headers of `replay_headers`. Allows at most 255 header values with 8192
    /// bytes in total, including the stored names.
    pub fn new(
        parts: &response::Parts,
        body: Bytes,
        named: &[HeaderName],
    ) -> Result<StoredResponse, EnvelopeError> {
        let mut headers = Vec::new();
        let mut bytes = 0;
        for name in STORED_HEADERS.iter().chain(named) {
            for value in parts.headers.get_all(name) {
                bytes += value.len() + number(name).map_or(name.as_str().len(), |_| 0);
                headers.push((name.clone(), value.clone()));
            }
        }
        if headers.len() > usize::from(u8::MAX) {
            return Err(EnvelopeError::HeaderValues);
        }
        if bytes > FIELD_BYTES_MAX {
            return Err(EnvelopeError::Headers);
        }
        Ok(StoredResponse {
            status: parts.status,
            headers,
            body,
        })
    }

    /// The envelope.
    pub fn encode(&self) -> Vec<u8> {
        let entry_bytes = |name: &HeaderName| number(name).map_or(4 + name.as_str().len(), |_| 3);
        let values: usize = self
            .headers
            .iter()
            .map(|(name, value)| entry_bytes(name) + value.len())
            .sum();
        let mut bytes = Vec::with_capacity(8 + values + self.body.len());
        bytes.push(VERSION);
        bytes.extend(self.status.as_u16().to_be_bytes());
        bytes.push(u8::try_from(self.headers.len()).expect("`new` and `decode` allow at most 255 values"));
        for (name, value) in &self.headers {
            if let Some(number) = number(name) {
                bytes.push(number);
            } else {
                let length = u8::try_from(name.as_str().len()).expect("`can_store` limits the name");
                bytes.extend([NAMED_HEADER, length]);
                bytes.extend(name.as_str().as_bytes());
            }
            let length = u16::try_from(value.len()).expect("a value has at most 8192 bytes");
            bytes.extend(length.to_be_bytes());
            bytes.extend(value.as_bytes());
        }
        let length = u32::try_from(self.body.len()).expect("a body has at most 1 MiB");
        bytes.extend(length.to_be_bytes());
        bytes.extend_from_slice(&self.body);
        bytes
    }

    /// Returns the envelope, and the body as a slice of it. This avoids holding a second copy during COMPLETE.
    pub fn into_envelope(self) -> (Bytes, Bytes) {
        let envelope = Bytes::from(self.encode());
        let body = envelope.slice(envelope.len() - self.body.len()..);
        (envelope, body)
    }

    /// Accepts only the exact output of [`encode`](Self::encode). Does not copy the body.
    pub fn decode(stored: Vec<u8>) -> Result<StoredResponse, EnvelopeError> {
        let mut bytes = Bytes::from(stored);
        let version = bytes.try_get_u8().map_err(malformed)?;
        if version != VERSION {
            return Err(EnvelopeError::Version(version));
        }
        let status = bytes.try_get_u16().map_err(malformed)?;
        let status = StatusCode::from_u16(status).map_err(malformed)?;
        if status.is_informational() {
            return Err(EnvelopeError::Malformed);
        }
        let count = bytes.try_get_u8().map_err(malformed)?;
        let mut headers = Vec::new();
        let (mut last, mut total_bytes) = (1, 0);
        for _ in 0..count {
            let number = bytes.try_get_u8().map_err(malformed)?;
            let name = match number {
                _ if number < last => None,
                NAMED_HEADER => decode_name(&mut bytes).inspect(|name| total_bytes += name.as_str().len()),
                _ => STORED_HEADERS.get(usize::from(number - 1)).cloned(),
            };
            let name = name.ok_or(EnvelopeError::Malformed)?;
            last = number;
            let length = usize::from(bytes.try_get_u16().map_err(malformed)?);
            total_bytes += length;
            if length > bytes.len() || total_bytes > FIELD_BYTES_MAX {
                return Err(EnvelopeError::Malformed);
            }
            let value = HeaderValue::from_maybe_shared(bytes.split_to(length)).map_err(malformed)?;
            headers.push((name, value));
        }
        let length = bytes.try_get_u32().map_err(malformed)?;
        if usize::try_from(length) != Ok(bytes.len()) || bytes.len() > BODY_BYTES_MAX {
            return Err(EnvelopeError::Malformed);
        }
        // The layer never stores such a body. A client could read it as the start of the next response.
        if has_no_body(status) && !bytes.is_empty() {
            return Err(EnvelopeError::Malformed);
        }
        Ok(StoredResponse {
            status,
            headers,
            body: bytes,
        })
    }

    /// Builds the response to a retry. `marker` is the replay header.
    pub fn into_replay(self, marker: Option<&HeaderName>) -> Response<Bytes> {
        let (mut parts, ()) = Response::new(()).into_parts();
        parts.status = self.status;
        for (name, value) in self.headers.into_iter().filter(|(name, _)| !is_private(name)) {
            parts.headers.append(name, value);
        }
        if let Some(marker) = marker {
            parts.headers.insert(marker, HeaderValue::from_static("true"));
        }
        with_content_length(parts, self.body)
    }
}

/// The result that makes retries replay `response`, for a tool that completes an operation. It keeps only the headers
/// that are always stored. Returns `None` if the layer could not replay the response.
pub fn encode_response(response: Response<Bytes>) -> Option<Vec<u8>> {
    let (parts, body) = response.into_parts();
    let stored = StoredResponse::new(&parts, body, &[]).ok();
    let result = stored
        .filter(|stored| stored.body.len() <= BODY_BYTES_MAX)?
        .encode();
    StoredResponse::decode(result.clone()).is_ok().then_some(result)
}

/// The response in the result of a completed operation. Returns `None` if the result is not one of the layer.
pub fn decode_response(result: Vec<u8>) -> Option<Response<Bytes>> {
    StoredResponse::decode(result)
        .ok()
        .map(|stored| stored.into_replay(None))
}

/// Whether HTTP forbids a body for this status.
pub fn has_no_body(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::NOT_MODIFIED
    )
}

/// The number of a header that is always stored.
fn number(name: &HeaderName) -> Option<u8> {
    (1..)
        .zip(&STORED_HEADERS)
        .find_map(|(number, stored)| (stored == name).then_some(number))
}

fn decode_name(bytes: &mut Bytes) -> Option<HeaderName> {
    let length = usize::from(bytes.try_get_u8().ok()?);
    let name = HeaderName::from_bytes(bytes.get(..length)?).ok()?;
    (bytes.split_to(length) == name.as_str() && can_store(&name)).then_some(name)
}

fn malformed<E>(_: E) -> EnvelopeError {
    EnvelopeError::Malformed
}

/// Builds the response to the first request. Replaces the framing headers, because the body is now buffered.
pub fn first_response(
    mut parts: response::Parts,
    body: Bytes,
    marker: Option<&HeaderName>,
) -> Response<Bytes> {
    let closes = parts.headers.get_all(CONNECTION).iter().any(has_close_option);
    for name in [CONTENT_LENGTH, TRANSFER_ENCODING, TRAILER, CONNECTION] {
        parts.headers.remove(name);
    }
    // `Connection: close` is an instruction from the handler, not framing.
    if closes {
        parts
            .headers
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    // A handler must not be able to mark a first response as a replay.
    if let Some(marker) = marker {
        parts.headers.remove(marker);
    }
    with_content_length(parts, body)
}

fn has_close_option(value: &HeaderValue) -> bool {
    let mut options = value.as_bytes().split(|byte| *byte == b',');
    options.any(|option| option.trim_ascii().eq_ignore_ascii_case(b"close"))
}

fn with_content_length(mut parts: response::Parts, body: Bytes) -> Response<Bytes> {
    if !has_no_body(parts.status) {
        parts
            .headers
            .insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
    }
    Response::from_parts(parts, body)
}

#[cfg(test)]
mod tests {
    use http::header::{CONTENT_LANGUAGE, CONTENT_TYPE, ETAG, LAST_MODIFIED, LOCATION};

    use super::*;

    fn sample(status: u16, headers: &[(HeaderName, &str)], body: &[u8]) -> StoredResponse {
        let mut response = Response::builder().status(status);
        for (name, value) in headers {
            response = response.header(name, *value);
        }
        let (parts, ()) = response.body(()).unwrap().into_parts();
        StoredResponse::new(&parts, Bytes::copy_from_slice(body), &[]).unwrap()
    }

    fn from_hex(text: &str) -> Vec<u8> {
        let digits: Vec<u32> = text.chars().filter_map(|digit| digit.to_digit(16)).collect();
        let pairs = digits
            .chunks(2)
            .map(|pair| u8::try_from(pair[0] * 16 + pair[1]).unwrap());
        pairs.collect()
    }

    fn samples() -> Vec<(StoredResponse, &'static str)> {
        vec![
            (
                sample(
                    201,
                    &[
                        (ETAG, "\"1\""),
                        (CONTENT_TYPE, "application/json"),
                        (LAST_MODIFIED, "Wed, 21 Oct 2015 07:28:00 GMT"),
                        (http::header::SET_COOKIE, "session=secret"),
                        (http::header::LOCATION, "/payments/1"),
                        (CONTENT_LANGUAGE, "en"),
                        (CONTENT_LANGUAGE, "de"),
                        (CONTENT_LENGTH, "7"),
                    ],
                    br#"{"a":1}"#,
                ),
                include_str!("../../../clients/rust-http/testdata/envelope-full.hex"),
            ),
            (
                sample(204, &[], b""),
                include_str!("../../../clients/rust-http/testdata/envelope-empty.hex"),
            ),
            (
                sample(
                    599,
                    &[(CONTENT_TYPE, "text/csv; charset=iso-8859-1")],
                    &[0, 255, 13, 10],
                ),
                include_str!("../../../clients/rust-http/testdata/envelope-bytes.hex"),
            ),
        ]
    }

    /// `testdata/vectors.py` computes the expected values independently.
    #[test]
    fn golden_envelopes() {
        for (stored, golden) in samples() {
            let golden = from_hex(golden);
            assert_eq!(stored.encode(), golden);
            assert_eq!(StoredResponse::decode(golden), Ok(stored));
        }
    }

    /// Tries every truncation and every single-byte change.
    #[test]
    fn damaged_envelopes_are_rejected_or_round_trip() {
        let mut named = samples().remove(0).0;
        named
            .headers
            .push((LOCATION, HeaderValue::from_static("/payments/1")));
        for stored in samples().into_iter().map(|(stored, _)| stored).chain([named]) {
            let bytes = stored.encode();
            for end in 0..bytes.len() {
                assert!(
                    StoredResponse::decode(bytes[..end].to_vec()).is_err(),
                    "truncated at {end}"
                );
            }
            let mut longer = bytes.clone();
            longer.push(0);
            assert_eq!(StoredResponse::decode(longer), Err(EnvelopeError::Malformed));
            for at in 0..bytes.len() {
                for value in 0..=u8::MAX {
                    let mut changed = bytes.clone();
                    changed[at] = value;
                    match StoredResponse::decode(changed.clone()) {
                        Ok(read) => assert_eq!(read.encode(), changed),
                        Err(EnvelopeError::Version(version)) => assert_eq!((at, version), (0, value)),
                        Err(error) => assert_eq!(error, EnvelopeError::Malformed),
                    }
                }
            }
        }
    }

    #[test]
    fn stored_headers_are_limited_to_8192_bytes() {
        let build = |etag: usize, language: usize| {
            let response = Response::builder()
                .header(ETAG, "e".repeat(etag))
                .header(CONTENT_LANGUAGE, "l".repeat(language));
            let (parts, ()) = response.body(()).unwrap().into_parts();
            StoredResponse::new(&parts, Bytes::new(), &[])
        };
        let longest = build(8190, 2).unwrap();
        assert_eq!(StoredResponse::decode(longest.encode()), Ok(longest));
        assert_eq!(build(8191, 2), Err(EnvelopeError::Headers));
    }

    #[test]
    fn the_name_of_a_named_header_counts_towards_the_limit() {
        let build = |length: usize| {
            let response = Response::builder().header(LOCATION, "l".repeat(length));
            StoredResponse::new(
                &response.body(()).unwrap().into_parts().0,
                Bytes::new(),
                &[LOCATION],
            )
        };
        let mut longest = build(8184).unwrap();
        assert_eq!(StoredResponse::decode(longest.encode()).as_ref(), Ok(&longest));
        assert_eq!(build(8185), Err(EnvelopeError::Headers));
        longest.headers.insert(0, (ETAG, HeaderValue::from_static("e")));
        assert_eq!(
            StoredResponse::decode(longest.encode()),
            Err(EnvelopeError::Malformed)
        );
    }

    #[test]
    fn stored_headers_are_limited_to_255_values() {
        let build = |values: usize| {
            let mut response = Response::builder();
            for _ in 0..values {
                response = response.header(CONTENT_LANGUAGE, "");
            }
            let (parts, ()) = response.body(()).unwrap().into_parts();
            StoredResponse::new(&parts, Bytes::new(), &[])
        };
        let most = build(255).unwrap();
        assert_eq!(StoredResponse::decode(most.encode()), Ok(most));
        assert_eq!(build(256), Err(EnvelopeError::HeaderValues));
    }

    #[test]
    fn a_body_is_malformed_for_bodyless_statuses() {
        for status in 200..=999 {
            let read = StoredResponse::decode(sample(status, &[], b"x").encode());
            let expected = matches!(status, 204 | 205 | 304).then_some(EnvelopeError::Malformed);
            assert_eq!(read.err(), expected, "{status}");
        }
    }

    #[test]
    fn the_body_is_a_slice_of_the_envelope() {
        for (stored, golden) in samples() {
            let expected = stored.body.clone();
            let (envelope, body) = stored.into_envelope();
            assert_eq!((envelope.as_ref(), &body), (&from_hex(golden)[..], &expected));
            assert!(body.is_empty() || envelope.as_ptr_range().end == body.as_ptr_range().end);
        }
    }

    #[test]
    fn a_replay_recomputes_content_length() {
        let replay = sample(200, &[(CONTENT_LENGTH, "99")], b"abc").into_replay(None);
        assert_eq!(replay.headers()[CONTENT_LENGTH], "3");
        let replay = sample(304, &[(CONTENT_LENGTH, "99")], b"").into_replay(None);
        assert!(replay.headers().is_empty());
    }
}
