//! Builds the result to store. Every retry gets it, so these checks come before the write.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use hyper::Response;
use hyper::header::CONTENT_TYPE;
use idem_client::Encryption;
use idem_client::internal::ring_mark;
use idem_http_format::envelope::{decode_response, encode_response};
use idem_protocol::idem::RESULT_BYTES_MAX;
use idem_protocol::text;
use serde::de::IgnoredAny;

use crate::exit::{Error, Result};
use crate::operation::Attempt;

/// Any longer input has too large a result: UTF-16 spends up to two bytes on each byte of UTF-8, and two on its byte order mark.
pub(crate) const INPUT_BYTES_MAX: usize = 2 * RESULT_BYTES_MAX + 2;

/// Reads a result from a file or stdin, as [`decode`] does.
pub(crate) fn read(path: &Path, is_raw: bool, content_type: Option<&str>) -> Result<Vec<u8>> {
    let source: io::Result<Box<dyn Read>> = if path == Path::new("-") {
        Ok(Box::new(io::stdin()))
    } else {
        File::open(path).map(|file| Box::new(file) as _)
    };
    let mut bytes = Vec::new();
    let read = source.and_then(|source| source.take(INPUT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    read.map_err(Error::context(format!(
        "--completed takes a file, or - for stdin; cannot read {}",
        path.display()
    )))?;
    decode(&bytes, is_raw, content_type).map_err(Error::new)
}

/// The result in an operator's `input`, which may be cut off after more than [`INPUT_BYTES_MAX`]. Text becomes UTF-8 without a byte
/// order mark, and keeps its line endings.
pub(crate) fn decode(
    input: &[u8],
    is_raw: bool,
    content_type: Option<&str>,
) -> std::result::Result<Vec<u8>, String> {
    if is_raw || input.len() > INPUT_BYTES_MAX {
        return check_size(input).map(|()| input.to_vec());
    }
    let text = text::decode(input)
        .map_err(|error| format!("the result is not text: {error}, or pass --raw to store its bytes"))?;
    // JSON is always UTF-8. In any other body, such as a CSV file or an image, those bytes can be meant.
    if text.as_bytes() != input && content_type.is_some_and(|name| !name.to_lowercase().contains("json")) {
        return Err(
            "the body begins with a byte order mark; save it as UTF-8 without one, or pass --raw to store its bytes".into(),
        );
    }
    check_size(text.as_bytes()).map(|()| text.into_owned().into_bytes())
}

fn check_size(bytes: &[u8]) -> std::result::Result<(), String> {
    if bytes.len() > RESULT_BYTES_MAX {
        return Err(format!("the result has more than {RESULT_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The result for `attempt`. With a status and a content type, `bytes` is the body of a response.
pub(crate) fn encode(
    attempt: Attempt<'_>,
    bytes: Vec<u8>,
    response: Option<(u16, Option<&str>)>,
) -> std::result::Result<Vec<u8>, String> {
    check_size(&bytes)?;
    match (attempt.is_http(), response) {
        (false, None) => Ok(bytes),
        (false, Some(_)) => Err("only the operation of an HTTP adapter takes a status".into()),
        (true, None) if is_readable(attempt, &bytes) => Ok(bytes),
        (true, None) => Err("the operation is an HTTP request, so its result needs a status (--http-status, or `done STATUS`)".into()),
        (true, Some((status, content_type))) => {
            let mut response = Response::builder().status(status);
            if let Some(content_type) = content_type {
                response = response.header(CONTENT_TYPE, content_type);
            }
            let stored = response.body(bytes.into()).ok().filter(|_| status < 600).and_then(encode_response);
            stored.ok_or_else(|| "a response needs a status of 200 to 599, a valid content type and a body of at most 1 MiB; 204, 205 and 304 have no body".into())
        }
    }
}

/// Like [`encode`]. Without `accepts_raw`, it also rejects an empty result, and one that the packages cannot replay.
pub(crate) fn encode_checked(
    attempt: Attempt<'_>,
    bytes: Vec<u8>,
    response: Option<(u16, Option<&str>)>,
    accepts_raw: bool,
) -> std::result::Result<Vec<u8>, String> {
    if !accepts_raw && is_missing(&bytes, response.map(|(status, _)| status)) {
        return Err("the result is empty; pass --raw to store it".into());
    }
    let result = encode(attempt, bytes, response)?;
    if !accepts_raw && !is_readable(attempt, &result) {
        return Err("the result is not JSON; quote a string, or pass --raw".into());
    }
    Ok(result)
}

/// The bytes to store. Without `encryption`, they are `result` itself.
pub(crate) async fn encrypt(
    attempt: Attempt<'_>,
    result: &[u8],
    encryption: Option<&Encryption>,
) -> std::result::Result<Vec<u8>, String> {
    // The worker must be able to read the result.
    let encryption = match (encryption, attempt.marks().ring) {
        (None, None) => return Ok(result.to_vec()),
        (Some(encryption), Some(ring)) if ring_mark(encryption) == ring => encryption,
        (Some(_), Some(_)) => {
            return Err("its worker has a key file with another fingerprint_secret".to_owned());
        }
        (None, Some(_)) => return Err("its worker encrypts results; pass --encryption-key-file".to_owned()),
        (Some(_), None) => {
            return Err("its worker does not encrypt results; omit --encryption-key-file".to_owned());
        }
    };
    let key = encryption.current_key(attempt.key).await;
    match key.and_then(|key| key.encrypt(attempt.key, attempt.fingerprint, result)) {
        Ok(stored) if stored.len() <= RESULT_BYTES_MAX => Ok(stored),
        Ok(_) => Err(format!(
            "the encrypted result has more than {RESULT_BYTES_MAX} bytes"
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// Whether `bytes` is empty although `status` allows a body. A command that has failed leaves its output empty.
pub(crate) fn is_missing(bytes: &[u8], status: Option<u16>) -> bool {
    bytes.is_empty() && !matches!(status, Some(204 | 205 | 304))
}

/// Whether the default settings of the packages can replay `result`.
pub(crate) fn is_readable(attempt: Attempt<'_>, result: &[u8]) -> bool {
    if attempt.is_http() {
        decode_response(result.to_vec()).is_some()
    } else {
        str::from_utf8(result).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok())
    }
}
