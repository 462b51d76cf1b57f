//! Lists in record bodies. Each list borrows either from a command's arguments or from encoded bytes.
//!
//! Decoding validates an encoded list once, so iterating it cannot fail.

use crate::cursor::{Cursor, put_string};
use crate::wal::body_error::BodyError;

/// A field of a hash with its value.
pub type Pair<'a> = (&'a [u8], &'a [u8]);

/// Fields and values of a hash.
#[derive(Clone, Copy, Debug)]
pub enum Pairs<'a> {
    /// Borrowed from a command.
    Slice(&'a [Pair<'a>]),
    /// Borrowed from a validated record body.
    Encoded {
        /// The number of pairs.
        count: u32,
        /// The bytes after the count.
        bytes: &'a [u8],
    },
}

/// Fields of a hash.
#[derive(Clone, Copy, Debug)]
pub enum Strings<'a> {
    /// Borrowed from a command.
    Slice(&'a [&'a [u8]]),
    /// Borrowed from a validated record body.
    Encoded {
        /// The number of strings.
        count: u32,
        /// The bytes after the count.
        bytes: &'a [u8],
    },
}

pub(super) const CHECKED: &str = "decoding validated the body";

fn string_len(bytes: &[u8]) -> u64 {
    4 + bytes.len() as u64
}

pub(super) fn count_u32(count: usize) -> u32 {
    u32::try_from(count).expect("a command has fewer than 2^32 arguments")
}

fn strings(bytes: &[u8], count: u32) -> impl Iterator<Item = &[u8]> {
    let mut cursor = Cursor::new(bytes);
    (0..count).map(move |_| cursor.string().expect(CHECKED))
}

impl<'a> Pairs<'a> {
    /// The number of pairs.
    pub const fn len(&self) -> usize {
        match self {
            Pairs::Slice(pairs) => pairs.len(),
            Pairs::Encoded { count, .. } => *count as usize,
        }
    }

    /// Always false in a valid record.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Field and value, in order.
    pub fn iter(&self) -> impl Iterator<Item = Pair<'a>> + use<'a> {
        let (slice, count, bytes): (&'a [Pair<'a>], u32, &'a [u8]) = match *self {
            Pairs::Slice(pairs) => (pairs, 0, &[]),
            Pairs::Encoded { count, bytes } => (&[], count, bytes),
        };
        let mut cursor = Cursor::new(bytes);
        let encoded =
            (0..count).map(move |_| (cursor.string().expect(CHECKED), cursor.string().expect(CHECKED)));
        slice.iter().copied().chain(encoded)
    }

    pub(crate) fn body_len(&self) -> u64 {
        4 + match *self {
            Pairs::Slice(pairs) => pairs
                .iter()
                .map(|(field, value)| string_len(field) + string_len(value))
                .sum(),
            Pairs::Encoded { bytes, .. } => bytes.len() as u64,
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&count_u32(self.len()).to_le_bytes());
        for (field, value) in self.iter() {
            put_string(out, field);
            put_string(out, value);
        }
    }

    /// Consumes the rest of `cursor`.
    pub(crate) fn read(cursor: &mut Cursor<'a>) -> Result<Self, BodyError> {
        let count = nonzero_count(cursor)?;
        let bytes = cursor.rest();
        validate_strings(bytes, u64::from(count) * 2)?;
        Ok(Pairs::Encoded { count, bytes })
    }
}

impl<'a> From<&'a [Pair<'a>]> for Pairs<'a> {
    fn from(pairs: &'a [Pair<'a>]) -> Self {
        Pairs::Slice(pairs)
    }
}

impl<'a> Strings<'a> {
    /// The number of strings.
    pub const fn len(&self) -> usize {
        match self {
            Strings::Slice(strings) => strings.len(),
            Strings::Encoded { count, .. } => *count as usize,
        }
    }

    /// Always false in a valid record.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The strings, in order.
    pub fn iter(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (slice, count, bytes): (&'a [&'a [u8]], u32, &'a [u8]) = match *self {
            Strings::Slice(strings) => (strings, 0, &[]),
            Strings::Encoded { count, bytes } => (&[], count, bytes),
        };
        slice.iter().copied().chain(strings(bytes, count))
    }

    pub(crate) fn body_len(&self) -> u64 {
        4 + match *self {
            Strings::Slice(strings) => strings.iter().map(|string| string_len(string)).sum(),
            Strings::Encoded { bytes, .. } => bytes.len() as u64,
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&count_u32(self.len()).to_le_bytes());
        self.iter().for_each(|string| put_string(out, string));
    }

    pub(crate) fn read(cursor: &mut Cursor<'a>) -> Result<Self, BodyError> {
        let count = nonzero_count(cursor)?;
        let bytes = cursor.rest();
        validate_strings(bytes, u64::from(count))?;
        Ok(Strings::Encoded { count, bytes })
    }
}

impl<'a> From<&'a [&'a [u8]]> for Strings<'a> {
    fn from(strings: &'a [&'a [u8]]) -> Self {
        Strings::Slice(strings)
    }
}

pub(super) fn nonzero_count(cursor: &mut Cursor<'_>) -> Result<u32, BodyError> {
    match cursor.u32()? {
        0 => Err(BodyError::EmptyList),
        count => Ok(count),
    }
}

/// Checks that `bytes` holds exactly `count` strings. The input size bounds the work, even for a huge count.
fn validate_strings(bytes: &[u8], count: u64) -> Result<(), BodyError> {
    let mut cursor = Cursor::new(bytes);
    for _ in 0..count {
        cursor.string()?;
    }
    if cursor.is_at_end() {
        Ok(())
    } else {
        Err(BodyError::TrailingBytes)
    }
}
