//! The element type of a database's key table.

use super::arena::Handle;

/// A table slot: an entry's handle and the upper 32 bits of its key's hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) hash: u32,
    pub(super) handle: Handle,
}

impl Slot {
    pub(super) fn new(hash: u64, handle: Handle) -> Self {
        Self {
            hash: upper(hash),
            handle,
        }
    }

    /// The position in hash order. Keys whose hashes differ only in the lower 32 bits share one.
    pub(super) fn hash(self) -> u64 {
        u64::from(self.hash) << 32
    }
}

/// The upper 32 bits of a hash.
pub(super) fn upper(hash: u64) -> u32 {
    u32::try_from(hash >> 32).expect("half of a u64")
}
