//! The building blocks of the sharding formats.

use super::ShardId;
use crate::cursor::{Cursor, Short};

/// An invalid ownership record, layout or message between shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShardError {
    /// A length points past the end.
    #[error("it ends early: {0}")]
    Short(#[from] Short),
    /// Bytes are left after the last field.
    #[error("bytes are left after the last field")]
    TrailingBytes,
    /// A flag or an enumeration has this unknown value.
    #[error("unknown value {0}")]
    Variant(u8),
    /// The fields break this rule.
    #[error("{0}")]
    Invalid(&'static str),
}

pub(super) fn put_count(out: &mut Vec<u8>, count: usize) {
    let count = u32::try_from(count).expect("a list in memory has fewer than 2^32 items");
    out.extend_from_slice(&count.to_le_bytes());
}

/// Reads a count and its items. The count is untrusted, so the vector is not preallocated.
pub(super) fn read_list<'a, T>(
    cursor: &mut Cursor<'a>,
    mut read: impl FnMut(&mut Cursor<'a>) -> Result<T, ShardError>,
) -> Result<Vec<T>, ShardError> {
    let mut items = Vec::new();
    for _ in 0..cursor.u32()? {
        items.push(read(cursor)?);
    }
    Ok(items)
}

/// Reads a flag byte, and the value if the flag is 1.
pub(super) fn read_option<'a, T>(
    cursor: &mut Cursor<'a>,
    read: impl FnOnce(&mut Cursor<'a>) -> Result<T, ShardError>,
) -> Result<Option<T>, ShardError> {
    read_flag(cursor)?.then(|| read(cursor)).transpose()
}

pub(super) fn read_flag(cursor: &mut Cursor<'_>) -> Result<bool, ShardError> {
    read_variant(cursor, &[false, true])
}

/// Reads one byte as an index into `all`.
pub(super) fn read_variant<T: Copy>(cursor: &mut Cursor<'_>, all: &[T]) -> Result<T, ShardError> {
    let byte = cursor.u8()?;
    all.get(usize::from(byte))
        .copied()
        .ok_or(ShardError::Variant(byte))
}

pub(super) fn read_id(cursor: &mut Cursor<'_>) -> Result<ShardId, ShardError> {
    Ok(crate::ClusterId(cursor.array()?))
}

/// Decodes a value that must fill `bytes`.
pub(super) fn read_all<'a, T>(
    bytes: &'a [u8],
    read: impl FnOnce(&mut Cursor<'a>) -> Result<T, ShardError>,
) -> Result<T, ShardError> {
    let mut cursor = Cursor::new(bytes);
    let value = read(&mut cursor)?;
    cursor
        .is_at_end()
        .then_some(value)
        .ok_or(ShardError::TrailingBytes)
}

pub(super) fn require(holds: bool, otherwise: &'static str) -> Result<(), ShardError> {
    holds.then_some(()).ok_or(ShardError::Invalid(otherwise))
}
