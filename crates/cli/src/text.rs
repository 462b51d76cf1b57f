//! Formatting of bytes and times.
//!
//! Text output also escapes invisible and bidirectional characters. Otherwise a key could imitate another key or hide
//! the rest of its line. The `Serialize` form leaves these characters unchanged. The command line accepts both forms.

use std::fmt;

use idem_protocol::escape::escape;
use idem_protocol::{Deadline, UnixMs};
use jiff::Timestamp;
use serde::{Serialize, Serializer};

/// Bytes in `\xNN` notation: `Display` for terminals, `Serialize` for JSON. Large values are escaped in pieces to bound
/// memory.
#[derive(Clone, Copy, Debug, Default)]
pub struct Escaped<'a>(pub &'a [u8]);

/// How many bytes are escaped at once.
const PIECE_BYTES: usize = 1 << 16;

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pieces(self.0, PIECE_BYTES).try_for_each(|piece| Visible(&escape(piece)).fmt(f))
    }
}

impl Serialize for Escaped<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Exact(self.0))
    }
}

/// The JSON form.
struct Exact<'a>(&'a [u8]);

impl fmt::Display for Exact<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        pieces(self.0, PIECE_BYTES).try_for_each(|piece| f.write_str(&escape(piece)))
    }
}

/// Text whose invisible characters are escaped when it is displayed.
#[derive(Clone, Copy, Debug)]
struct Visible<'a>(&'a str);

impl fmt::Display for Visible<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        if rest.is_ascii() {
            return f.write_str(rest);
        }
        while let Some((at, character)) = rest
            .char_indices()
            .find(|(_, character)| is_invisible(*character))
        {
            let (before, after) = rest.split_at(at);
            f.write_str(before)?;
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                write!(f, "\\x{byte:02x}")?;
            }
            rest = &after[character.len_utf8()..];
        }
        f.write_str(rest)
    }
}

/// Whether a character is invisible, breaks the line or changes the text direction.
fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{ad}'
            | '\u{61c}'
            | '\u{180e}'
            // Zero-width characters and direction marks.
            | '\u{200b}'..='\u{200f}'
            // Line and paragraph separators, embeddings and overrides.
            | '\u{2028}'..='\u{202e}'
            // Invisible operators and isolates.
            | '\u{2060}'..='\u{206f}'
            | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}'
            | '\u{e0000}'..='\u{e007f}'
    )
}

/// Splits `bytes` into pieces of at most `size` bytes, never inside a UTF-8 character.
fn pieces(bytes: &[u8], size: usize) -> impl Iterator<Item = &[u8]> {
    assert!(size >= 4, "a piece has room for any character");
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        // A character has at most three continuation bytes. Four in a row are invalid UTF-8 and may be split anywhere.
        let continues = |at: usize| rest.get(at).is_some_and(|byte| byte & 0xc0 == 0x80);
        let cut = (0..4)
            .map(|back| size - back)
            .find(|at| !continues(*at))
            .unwrap_or(size)
            .min(rest.len());
        let (piece, after) = rest.split_at(cut);
        rest = after;
        Some(piece)
    })
}

/// Displays a time as RFC 3339 in UTC, or as milliseconds if it is beyond the year 9999.
#[derive(Clone, Copy, Debug)]
pub struct Time(u64);

impl From<UnixMs> for Time {
    fn from(time: UnixMs) -> Self {
        Time(time.get())
    }
}

impl From<Deadline> for Time {
    fn from(deadline: Deadline) -> Self {
        Time(deadline.get())
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let stamp = i64::try_from(self.0)
            .ok()
            .and_then(|ms| Timestamp::from_millisecond(ms).ok());
        match stamp {
            Some(stamp) => write!(f, "{stamp:.3}"),
            None => write!(f, "{} ms", self.0),
        }
    }
}

/// The wall clock, in Unix milliseconds.
pub fn now_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0)
}

/// Untrusted bytes as text without control characters and invisible characters.
pub fn escaped(bytes: impl AsRef<[u8]>) -> String {
    Escaped(bytes.as_ref()).to_string()
}

/// Quotes `text` as one word for a POSIX shell.
pub fn shell_word(text: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-+:,./@".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// The two largest units, rounded down: `3d 4h`, `12m 5s`, `800ms`.
pub fn duration(ms: u64) -> String {
    let (s, m, h, d) = (
        ms / 1000 % 60,
        ms / 60_000 % 60,
        ms / 3_600_000 % 24,
        ms / 86_400_000,
    );
    match ms {
        0..1000 => format!("{ms}ms"),
        1000..60_000 => format!("{s}s"),
        60_000..3_600_000 => format!("{m}m {s}s"),
        3_600_000..86_400_000 => format!("{h}h {m}m"),
        _ => format!("{d}d {h}h"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use idem_protocol::escape::unescape;

    #[test]
    fn escaping_in_pieces_equals_escaping_at_once() {
        let texts: [&[u8]; 7] = [
            b"",
            b"plain and \\ and \x00 and \x7f",
            b"\xc2\x80\xc2\x9b\xc2\xa0\xc2\xc2\x9b\x9b",
            "grüße, 漢字, 🦀🦀🦀, é".as_bytes(),
            b"\x80\x80\x80\x80\x80\x80\x80\x80\x80",
            b"\xf0\x9f\xa6\xf0\x9f\xa6\x80\x80\xe6\xbc\xc3",
            b"\xff\xfe\xf0\x9f\xa6\x80\xc3\xa9\xed\xa0\x80\xf8\x88\x80\x80\x80",
        ];
        for text in texts {
            for size in 4..12 {
                for from in 0..text.len() {
                    let bytes = &text[from..];
                    let together: String = pieces(bytes, size).map(escape).collect();
                    assert_eq!(together, escape(bytes), "{bytes:02x?} in pieces of {size}");
                    assert_eq!(pieces(bytes, size).map(<[u8]>::len).sum::<usize>(), bytes.len());
                }
            }
        }
    }

    #[test]
    fn invisible_characters_are_escaped_for_terminals() {
        for (bytes, json, human) in [
            ("plain é 漢 🦀 \\", "plain é 漢 🦀 \\\\", "plain é 漢 🦀 \\\\"),
            ("a\u{202e}b", "a\u{202e}b", "a\\xe2\\x80\\xaeb"),
            (
                "\u{200e}\u{200f}\u{202a}",
                "\u{200e}\u{200f}\u{202a}",
                "\\xe2\\x80\\x8e\\xe2\\x80\\x8f\\xe2\\x80\\xaa",
            ),
            (
                "\u{2066}x\u{2069}",
                "\u{2066}x\u{2069}",
                "\\xe2\\x81\\xa6x\\xe2\\x81\\xa9",
            ),
            (
                "\u{2028}\u{2029}",
                "\u{2028}\u{2029}",
                "\\xe2\\x80\\xa8\\xe2\\x80\\xa9",
            ),
            ("\u{feff}", "\u{feff}", "\\xef\\xbb\\xbf"),
            ("\u{200b}\u{ad}", "\u{200b}\u{ad}", "\\xe2\\x80\\x8b\\xc2\\xad"),
            (
                "\u{80}\u{9f}\u{1b}",
                "\\xc2\\x80\\xc2\\x9f\\x1b",
                "\\xc2\\x80\\xc2\\x9f\\x1b",
            ),
        ] {
            let escaped = Escaped(bytes.as_bytes());
            assert_eq!(escaped.to_string(), human);
            assert_eq!(serde_json::to_value(escaped).unwrap(), json);
            // Both forms parse back to the same key.
            for text in [json, human] {
                assert_eq!(unescape(text).unwrap(), bytes.as_bytes());
            }
        }
    }

    #[test]
    fn times_beyond_the_calendar_print_as_milliseconds() {
        for (ms, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_767_225_600_007, "2026-01-01T00:00:00.007Z"),
            (UnixMs::MAX.get(), "281474976710655 ms"),
        ] {
            assert_eq!(Time::from(UnixMs::new(ms)).to_string(), expected);
        }
        assert_eq!(
            Time::from(Deadline::at(u64::MAX)).to_string(),
            "18446744073709551615 ms"
        );
    }
}
