//! Parsers for keys, durations and times.

use std::ffi::OsString;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use clap::builder::{OsStringValueParser, TypedValueParser};
use idem_protocol::UnixMs;
use idem_protocol::escape::{UnescapeError, unescape};
use jiff::Timestamp;

use crate::text::Time;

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

/// The numbers with 13 digits, from 2001 to 2286. No other unit and no compact date gives such a number for a recent time.
const NUMBERS_MS: Range<u64> = 1_000_000_000_000..10_000_000_000_000;

/// Parses Unix milliseconds or RFC 3339, truncated to milliseconds. The offset is required, so that the result does not
/// depend on the machine's time zone.
///
/// A number must have 13 digits. Seconds would be a time in 1970, and so is the 0 that a shell makes of an unset variable.
pub fn time(text: &str) -> Result<UnixMs, String> {
    let text = text.trim();
    // bash prints `$EPOCHREALTIME` with the decimal separator of its locale.
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    let ms = if !whole.is_empty() && is_digits(whole) && is_digits(fraction) {
        let ms = text.parse().ok().filter(|ms| NUMBERS_MS.contains(ms));
        ms.ok_or_else(|| other_unit(whole, fraction))?
    } else {
        u64::try_from(rfc3339(text)?.as_millisecond()).map_err(|_| "the time is before 1970")?
    };
    Ok(UnixMs::new(ms))
}

/// The error for a number that does not count milliseconds. Both parts are digits.
fn other_unit(whole: &str, fraction: &str) -> String {
    let unit = match whole.len() {
        10 => "seconds",
        16 => "microseconds",
        19 => "nanoseconds",
        _ => {
            return "a number counts Unix milliseconds, and has 13 digits; write a date in RFC 3339 with an offset, such as \
                    2026-01-31T12:00:00Z"
                .to_owned();
        }
    };
    let ms = format!("{whole}{fraction}000")[..13].parse();
    let meant = Time::from(UnixMs::new(ms.expect("13 digits fit")));
    format!("a number counts milliseconds, not {unit}; as {unit} it is {meant}, so write that instead")
}

/// Parses strict RFC 3339. jiff alone also accepts oversized offsets and ignores zone names, which would hide typing
/// errors.
fn rfc3339(text: &str) -> Result<Timestamp, String> {
    const FORM: &[u8] = b"0000-00-00T00:00:00";
    let (head, rest) = text.as_bytes().split_at(FORM.len().min(text.len()));
    let is_form = |text: &[u8], form: &[u8]| {
        let is_alike = |(byte, like): (&u8, &u8)| match like {
            b'0' => byte.is_ascii_digit(),
            b'T' => matches!(byte, b'T' | b't' | b' '),
            other => byte == other,
        };
        text.len() == form.len() && text.iter().zip(form).all(is_alike)
    };
    let fraction_bytes = match rest.strip_prefix(b".") {
        Some(digits) => 1 + digits.iter().take_while(|byte| byte.is_ascii_digit()).count(),
        None => 0,
    };
    let (fraction, offset) = rest.split_at(fraction_bytes);
    let is_utc = matches!(offset, b"Z" | b"z");
    let is_offset = is_form(offset, b"+00:00") || is_form(offset, b"-00:00");
    if !is_form(head, FORM) || fraction.len() == 1 || !(is_utc || is_offset) {
        return Err(
            "neither Unix milliseconds nor RFC 3339 with an offset, such as 2026-01-31T12:00:00Z or \
             2026-01-31T13:00:00.250+01:00"
                .to_owned(),
        );
    }
    // Two-digit numbers compare correctly as bytes.
    if is_offset && (offset[1..3] > b"23"[..] || offset[4..6] > b"59"[..]) {
        return Err("the offset must be from -23:59 to +23:59".to_owned());
    }
    // jiff accepts at most nine fractional digits.
    let finest = FORM.len() + fraction.len().min(10);
    let offset_at = FORM.len() + fraction.len();
    format!("{}{}", &text[..finest], &text[offset_at..])
        .parse()
        .map_err(|_| "there is no such day or time of day".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_time(text: &str, expected: Option<u64>) {
        assert_eq!(time(text).ok().map(UnixMs::get), expected, "{text:?}");
    }

    #[test]
    fn times_are_milliseconds_or_have_an_offset() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("1767225600007", Some(1_767_225_600_007)),
            (" 2026-01-01T00:00:00Z\r\n", Some(1_767_225_600_000)),
            ("1000000000000", Some(1_000_000_000_000)),
            ("9999999999999", Some(9_999_999_999_999)),
            ("2026-01-01T00:00:00Z", Some(1_767_225_600_000)),
            ("2026-01-01T01:00:00+01:00", Some(1_767_225_600_000)),
            ("2025-12-31T19:00:00.0079-05:00", Some(1_767_225_600_007)),
            ("2026-01-01T00:00:00", None),
            ("2026-01-01 00:00:00", None),
            ("2026-01-01", None),
            // The limits of RFC 3339 offsets.
            ("2026-01-01T23:59:00+23:59", Some(1_767_225_600_000)),
            ("2025-12-31T00:01:00-23:59", Some(1_767_225_600_000)),
            ("2026-01-01T00:00:00-00:00", Some(1_767_225_600_000)),
            ("2026-01-01t00:00:00.0z", Some(1_767_225_600_000)),
            ("2026-01-01T00:00:00.0079999999999Z", Some(1_767_225_600_007)),
            ("2026-01-01 00:00:00Z", Some(1_767_225_600_000)),
            ("2026-01-01T00:00:00+24:00", None),
            ("2026-01-01T00:00:00-25:00", None),
            ("2026-01-01T00:00:00+01:60", None),
            ("2026-01-01T00:00:00+99:99", None),
            // Valid in other standards, but not in RFC 3339.
            ("2026-01-01T00:00:00+01", None),
            ("2026-01-01T00:00:00+0100", None),
            ("2026-01-01T00:00:00+01:00:30", None),
            ("2026-01-01T00:00:00+01:00[Asia/Tokyo]", None),
            ("2026-01-01T00:00:00Z[Asia/Tokyo]", None),
            ("2026-01-01T00:00Z", None),
            ("20260101T000000Z", None),
            ("+002026-01-01T00:00:00Z", None),
            ("2026-01-01T00:00:00,5Z", None),
            ("2026-01-01T00:00:00.Z", None),
            ("2026-01-01T00:00:00\u{2212}01:00", None),
            ("２026-01-01T00:00:00Z", None),
            // Well-formed dates that do not exist.
            ("2026-02-29T00:00:00Z", None),
            ("2026-01-01T24:00:00Z", None),
            ("2026-01-01T00:60:00Z", None),
            ("1969-12-31T23:59:59Z", None),
            ("-1", None),
            ("+1", None),
            ("", None),
            ("now", None),
        ] {
            check_time(text, expected);
        }
    }

    #[test]
    fn a_number_in_another_unit_is_refused_with_the_time_to_write() {
        for (text, expected) in [
            ("1767225600", "as seconds it is 2026-01-01T00:00:00.000Z"),
            ("1767225600.5", "as seconds it is 2026-01-01T00:00:00.500Z"),
            (
                "1767225600.007999999",
                "as seconds it is 2026-01-01T00:00:00.007Z",
            ),
            ("1767225600,007999", "as seconds it is 2026-01-01T00:00:00.007Z"),
            (
                "1767225600007999",
                "as microseconds it is 2026-01-01T00:00:00.007Z",
            ),
            (
                "1767225600007999999",
                "as nanoseconds it is 2026-01-01T00:00:00.007Z",
            ),
            ("0", "13 digits"),
            ("20270109", "RFC 3339"),
            ("202701091200", "RFC 3339"),
            ("20270109120000", "RFC 3339"),
            ("20270109120000123", "RFC 3339"),
            ("0001767225600", "13 digits"),
            ("1767225600007.5", "13 digits"),
            ("99999999999999999999", "13 digits"),
        ] {
            let error = time(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn printed_times_parse_back() {
        for ms in [0, 1, 999, 1_767_225_600_007, 253_402_207_199_999] {
            let printed = Time::from(UnixMs::new(ms)).to_string();
            check_time(&printed, Some(ms));
        }
    }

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
