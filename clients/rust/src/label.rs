//! The name and the note of an unfinished operation.
//!
//! A stored note is `trace=` with 32 hexadecimal digits, a space, and the application's text. Either part may be absent.

use std::fmt;

use idem_protocol::idem::LABEL_BYTES_MAX;
use ring::digest::{SHA256, digest};

use crate::error::Error;
use crate::fingerprint::hex;

const TRACE_MARK: &str = "trace=";
const TRACE_ID_DIGITS: usize = 32;

/// A derived name leaves half of the label to the note.
const DERIVED_NAME_BYTES_MAX: usize = 128;
const HASH_DIGITS: usize = 16;

/// The `NAME` and the `NOTE` of a BEGIN. A record keeps both until it is completed or aborted. By default, both are empty.
// The bytes are inline, so that `BeginOptions` is `Copy` and a call allocates nothing for them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Label {
    bytes: [u8; LABEL_BYTES_MAX],
    name_end: usize,
    note_end: usize,
}

impl Label {
    /// `name` is the kind of operation, and `note` is a text about this one.
    ///
    /// # Errors
    /// Together they have more than 256 bytes. They are never cut, because a cut note could name another order.
    pub fn new(name: impl AsRef<[u8]>, note: impl AsRef<[u8]>) -> Result<Label, Error> {
        let (name, note) = (name.as_ref(), note.as_ref());
        let (name_end, note_end) = (name.len(), name.len() + note.len());
        if note_end > LABEL_BYTES_MAX {
            return Err(Error::invalid(format!(
                "the name and the note have {note_end} bytes, more than {LABEL_BYTES_MAX}"
            )));
        }
        let mut bytes = [0; LABEL_BYTES_MAX];
        bytes[..name_end].copy_from_slice(name);
        bytes[name_end..note_end].copy_from_slice(note);
        Ok(Label {
            bytes,
            name_end,
            note_end,
        })
    }

    /// The argument of `NAME`.
    pub fn name(&self) -> &[u8] {
        &self.bytes[..self.name_end]
    }

    /// The argument of `NOTE`.
    pub fn note(&self) -> &[u8] {
        &self.bytes[self.name_end..self.note_end]
    }
}

impl Default for Label {
    fn default() -> Label {
        Label {
            bytes: [0; LABEL_BYTES_MAX],
            name_end: 0,
            note_end: 0,
        }
    }
}

/// Omits the note, which can name a customer.
impl fmt::Debug for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Label")
            .field("name", &String::from_utf8_lossy(self.name()))
            .finish_non_exhaustive()
    }
}

/// The two parts of a stored note. An absent part is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// 32 hexadecimal digits.
    pub trace_id: String,
    /// The application's text.
    pub text: String,
}

impl Note {
    /// Splits a stored note. Any client can write one, so invalid UTF-8 becomes U+FFFD.
    pub fn parse(stored: &[u8]) -> Note {
        let stored = String::from_utf8_lossy(stored);
        let (first_word, rest) = stored.split_once(' ').unwrap_or((&stored, ""));
        let trace_id = first_word
            .strip_prefix(TRACE_MARK)
            .filter(|id| id.len() == TRACE_ID_DIGITS && id.bytes().all(is_hex_digit));
        Note {
            trace_id: trace_id.unwrap_or_default().to_owned(),
            text: if trace_id.is_some() { rest } else { &stored }.to_owned(),
        }
    }
}

fn is_hex_digit(byte: u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'a'..=b'f')
}

/// The label with `trace_id` before the application's `text`. The trace id is left out if it does not fit.
///
/// # Errors
/// `name` and `text` have more than 256 bytes.
pub fn traced_label(name: &str, trace_id: Option<&str>, text: &str) -> Result<Label, Error> {
    let separator = if text.is_empty() { "" } else { " " };
    if let Some(trace_id) = trace_id
        && let Ok(label) = Label::new(name, [TRACE_MARK, trace_id, separator, text].concat())
    {
        return Ok(label);
    }
    Label::new(name, text)
}

/// Shortens a name that the application has not chosen, so that a long route still works. A hash keeps such names apart.
pub fn derived_name(full: String) -> String {
    if full.len() <= DERIVED_NAME_BYTES_MAX {
        return full;
    }
    let start = &full[..full.floor_char_boundary(DERIVED_NAME_BYTES_MAX - HASH_DIGITS - 1)];
    let hash = hex(digest(&SHA256, full.as_bytes()).as_ref());
    format!("{start}~{}", &hash[..HASH_DIGITS])
}
