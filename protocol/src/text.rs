//! Turns the bytes of a file that a person has written into text. Every program reads such files through this module.
//!
//! Editors on Windows begin a file with a byte order mark, and PowerShell's `>` writes UTF-16. The mark selects the encoding, and
//! is no part of the text. A file without a mark is UTF-8. Line endings stay as they are.

use std::borrow::Cow;

/// A file has bytes that are not valid in its encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not valid {encoding}; save the file as UTF-8")]
pub struct NotText {
    line: usize,
    encoding: &'static str,
}

/// The text in `bytes`.
///
/// # Errors
/// The bytes are not valid in their encoding, or have a NUL, as UTF-16 without a mark does. The error does not quote them, because
/// they may be a secret.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, error) = decode_lossily(bytes);
    error.map_or(Ok(text), Err)
}

/// The first line in `bytes`, without its line ending. The later bytes need not be text.
///
/// # Errors
/// As for [`decode`].
pub fn first_line(bytes: &[u8]) -> Result<String, NotText> {
    match decode_lossily(bytes) {
        (_, Some(error @ NotText { line: 1, .. })) => Err(error),
        (text, _) => Ok(text.lines().next().unwrap_or_default().to_owned()),
    }
}

/// Also returns the first error.
fn decode_lossily(bytes: &[u8]) -> (Cow<'_, str>, Option<NotText>) {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let is_invalid = |letter| letter == '\0' || (is_malformed && letter == char::REPLACEMENT_CHARACTER);
    let error = text
        .lines()
        .position(|line| line.contains(is_invalid))
        .map(|index| NotText {
            line: index + 1,
            encoding: encoding.name(),
        });
    (text, error)
}

/// The bytes of a certificate or key file, as a PEM parser expects them.
///
/// A parser skips all text outside its sections, so that text need not be valid. It would also skip a section that begins with a
/// byte order mark, or on the last line of the previous section. A chain that was joined from several files can have both.
pub fn decode_pem(bytes: &[u8]) -> Vec<u8> {
    let (text, _, _) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace('\u{feff}', "");
    text.replace("----------BEGIN ", "-----\n-----BEGIN ")
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{decode, decode_pem, first_line};

    proptest! {
        #[test]
        fn a_byte_order_mark_changes_no_text(text in "[^\0\u{feff}]*") {
            let marked = format!("\u{feff}{text}");
            let little = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
            let big = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_be_bytes));
            for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
                prop_assert_eq!(decode(bytes).unwrap(), &*text);
                prop_assert_eq!(decode_pem(bytes), text.as_bytes());
            }
        }
    }

    #[test]
    fn invalid_bytes_are_an_error_with_their_line() {
        for (bytes, expected) in [
            (&b"a\r\n# caf\xe9\r\nb"[..], "line 2 is not valid UTF-8"),
            (b"a\0b\0", "line 1 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0\n\0b", "line 3 is not valid UTF-16LE"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert_eq!(error, format!("{expected}; save the file as UTF-8"));
        }
    }

    #[test]
    fn only_the_first_line_of_a_password_file_must_be_text() {
        for bytes in [&b"pw\r\n# caf\xe9\n"[..], b"\xff\xfep\0w\0\n\0x"] {
            assert_eq!(first_line(bytes).unwrap(), "pw");
        }
        assert!(first_line(b"p\0w\0\n\0").is_err());
    }

    #[test]
    fn a_joined_chain_loses_every_mark() {
        let chain = b"\xef\xbb\xbffirst\n\xef\xbb\xbfsecond\nname: caf\xe9\n";
        assert_eq!(decode_pem(chain), "first\nsecond\nname: caf\u{fffd}\n".as_bytes());
    }
}
