//! Parsers for keys and durations.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use clap::builder::{OsStringValueParser, TypedValueParser};
use idem_protocol::escape::{UnescapeError, unescape};

/// A binary argument. It needs its own type because clap treats a `Vec` as a list of arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bytes(pub Vec<u8>);

/// Parses a key or a key prefix.
pub fn bytes() -> impl TypedValueParser<Value = Bytes> {
    OsStringValueParser::new().try_map(|text: OsString| unescape_bytes(text.as_bytes()).map(Bytes))
}

/// Decodes `\xNN` and `\\`. All other bytes, including invalid UTF-8, are taken literally.
fn unescape_bytes(text: &[u8]) -> Result<Vec<u8>, UnescapeError> {
    let mut out = Vec::with_capacity(text.len());
    let mut begin = 0;
    for chunk in text.utf8_chunks() {
        // Escape sequences are ASCII, so they never span two chunks.
        let valid = unescape(chunk.valid()).map_err(|error| UnescapeError { at: begin + error.at })?;
        out.extend_from_slice(&valid);
        out.extend_from_slice(chunk.invalid());
        begin += chunk.valid().len() + chunk.invalid().len();
    }
    Ok(out)
}

/// Parses a duration such as `90s`, `5m` or `1h30m` into milliseconds. A day is 24 hours.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let duration = text.parse::<jiff::Span>().and_then(|span| span.to_duration(days));
    duration
        .ok()
        .and_then(|duration| u64::try_from(duration.as_millis()).ok())
        .ok_or_else(|| "expected a duration with a unit, such as 500ms, 90s, 5m, 2h or 1d".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_bytes_and_escapes_can_be_mixed() {
        for (text, expected) in [
            (&b""[..], Some(&b""[..])),
            (b"plain", Some(b"plain")),
            (b"\\x00\\\\", Some(b"\x00\\")),
            (b"\xff\xfe", Some(b"\xff\xfe")),
            (b"a\\x00\xffb\\\\\xc3", Some(b"a\x00\xffb\\\xc3")),
            (b"\xff\\q", None),
            (b"\\\xff", None),
            (b"\\x\xff", None),
            (b"\\x0\xff", None),
        ] {
            assert_eq!(unescape_bytes(text).ok().as_deref(), expected, "{text:02x?}");
        }
        assert_eq!(unescape_bytes(b"\xff\xff\\q"), Err(UnescapeError { at: 2 }));
    }
}
