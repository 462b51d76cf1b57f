//! The error of decoding a record body, a snapshot trailer or the control state.

use crate::cursor::{Cursor, Short};
use crate::idem::IdemError;
use crate::shard::ShardError;
use crate::wal::Opcode;

/// A body that has a valid checksum but violates its layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The opcode belongs to a newer format.
    #[error("unknown opcode {0}")]
    UnknownOpcode(u8),
    /// A length points past the end of the body.
    #[error("body ends early: {0}")]
    Short(#[from] Short),
    /// Bytes are left after the last field.
    #[error("bytes are left after the last field")]
    TrailingBytes,
    /// A list has a count of 0.
    #[error("a list of the body is empty")]
    EmptyList,
    /// A hash is above [`HASH_BYTES_MAX`](super::HASH_BYTES_MAX).
    #[error("a hash is too large")]
    LargeHash,
    /// The reason byte is unknown.
    #[error("unknown reason {0}")]
    Reason(u8),
    /// Opcode 53 without a deadline: half a completion.
    #[error("IDEM transition without a deadline")]
    NoDeadline,
    /// Opcode 53 whose IDEM record is malformed.
    #[error(transparent)]
    Idem(#[from] IdemError),
    /// A transaction contains an opcode that it may not contain.
    #[error("{} inside a transaction", .0.name())]
    NotTransactional(Opcode),
    /// An address is not valid UTF-8.
    #[error("address is not valid UTF-8")]
    AddressNotUtf8,
    /// A directory of `diverged/` has a name that the server never gives.
    #[error("invalid name of a directory in diverged/")]
    DivergedName,
    /// A bucket number is too high.
    #[error("bucket {0} does not exist")]
    Bucket(u16),
    /// A time does not fit in six bytes.
    #[error("time {0} exceeds the maximum of 2^48 - 1")]
    Time(u64),
    /// Opcode 49 whose body is malformed.
    #[error("invalid Ownership record: {0}")]
    Ownership(#[from] ShardError),
}

/// Reads the length of a list that must not be empty.
pub(super) fn nonzero_count(cursor: &mut Cursor<'_>) -> Result<u32, BodyError> {
    match cursor.u32()? {
        0 => Err(BodyError::EmptyList),
        count => Ok(count),
    }
}
