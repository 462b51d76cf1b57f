//! Reversible escaping of binary data for JSON strings, messages and command lines.
//!
//! Printable UTF-8 is unchanged and a backslash is doubled. Control characters and invalid UTF-8 become lower-case
//! `\xNN`. An operator can therefore copy a key from one tool's output into another's arguments.
//!
//! U+0080 to U+009F are escaped too, because some terminals interpret them. Bidirectional marks are not escaped.

use std::fmt::Write;

/// Escapes `bytes` as printable text.
pub fn escape(bytes: &[u8]) -> String {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => out.push_str("\\\\"),
                control if control.is_control() => {
                    for byte in control.encode_utf8(&mut [0; 4]).bytes() {
                        push_hex(&mut out, byte);
                    }
                }
                other => out.push(other),
            }
        }
        for byte in chunk.invalid() {
            push_hex(&mut out, *byte);
        }
    }
    out
}

fn push_hex(out: &mut String, byte: u8) {
    write!(out, "\\x{byte:02x}").expect("writing to a string does not fail");
}

/// An invalid escape sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the backslash at byte {at} is followed by neither a backslash nor xNN")]
pub struct UnescapeError {
    /// Byte offset of the backslash.
    pub at: usize,
}

/// Reverses [`escape`]. Accepts hex digits in either case.
pub fn unescape(text: &str) -> Result<Vec<u8>, UnescapeError> {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        if bytes[at] != b'\\' {
            out.push(bytes[at]);
            at += 1;
            continue;
        }
        match bytes.get(at + 1) {
            Some(b'\\') => {
                out.push(b'\\');
                at += 2;
            }
            Some(b'x') => {
                let digits = text
                    .get(at + 2..at + 4)
                    .filter(|pair| pair.bytes().all(|b| b.is_ascii_hexdigit()));
                let value = digits.and_then(|pair| u8::from_str_radix(pair, 16).ok());
                out.push(value.ok_or(UnescapeError { at })?);
                at += 4;
            }
            _ => return Err(UnescapeError { at }),
        }
    }
    Ok(out)
}
