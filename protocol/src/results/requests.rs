//! The interface between the engine, which does no I/O, and the code that owns the files and the index.

use super::file::ListedFile;
use crate::place::{FileId, Place};
use crate::shard::SlotSet;
use crate::{Deadline, Lsn};
use std::fmt::Debug;

/// A change of `results/` that follows from the log. The changes must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileOp {
    /// Append to an unsealed file.
    Write {
        /// See [`ListedFile::first`].
        first: u64,
        /// The file's present length. Offset 0 creates it.
        offset: u64,
        /// The new bytes.
        bytes: Vec<u8>,
    },
    /// Sync, name and index these files of one Seal. The list is never empty.
    Seal(Vec<ListedFile>),
    /// Stop writing the file with this first position, and stop looking keys up in it. Remove it if it has no name yet.
    Forget(u64),
}

/// The filters of an index at one moment.
pub trait Filters: Debug {
    /// The index has every file whose Seal is at or below this lsn, apart from the forgotten ones.
    fn indexed(&self) -> Lsn;

    /// False only if no indexed file with a Seal above `after` has an item of this key.
    fn may_contain(&self, db: u8, key: &[u8], after: Lsn) -> bool;
}

/// A question that needs the disk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// The item of a key that has the highest position.
    Key {
        /// The key's database.
        db: u8,
        /// The key.
        key: Box<[u8]>,
    },
    /// The selected items of some key blocks.
    Blocks {
        /// The file.
        file: Box<ListedFile>,
        /// The number of the first block, and the number after the last one.
        range: (u64, u64),
        /// The wanted items.
        select: Select,
    },
}

/// The items that [`Read::Blocks`] wants.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Select {
    /// The keys of this database that match this glob pattern, without their values.
    Keys(u8, Option<Box<[u8]>>),
    /// The items of database 0 in these slots.
    Slots(SlotSet),
    /// All items.
    All,
}

/// The memory that further reads may still use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    /// A longer value becomes [`Value::Skipped`].
    pub value_bytes: usize,
    /// Each key of [`Select::Keys`] costs its length plus 16.
    pub key_bytes: usize,
}

impl Budget {
    /// For a read whose range bounds its size.
    pub const UNLIMITED: Budget = Budget {
        value_bytes: usize::MAX,
        key_bytes: usize::MAX,
    };
}

/// The answer to a [`Read`]. It knows nothing of tombstones, hidden ranges or the time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// [`Filters::indexed`] of the index that has answered.
    pub indexed: Lsn,
    /// The items in the order of their positions. [`Read::Key`] gives at most one.
    pub items: Vec<Stored>,
    /// The files that may have further wanted items, but could not be read.
    pub doubts: Vec<FileId>,
    /// The keys exceed the caller's budget, so the answer lacks some.
    pub is_truncated: bool,
}

impl Answer {
    /// The length of its keys and of the values that were read.
    pub fn payload_bytes(&self) -> usize {
        let bytes = |item: &Stored| match &item.value {
            Value::Bytes(value) => item.key.len() + value.len(),
            Value::Skipped(_) | Value::Lost => item.key.len(),
        };
        self.items.iter().map(bytes).sum()
    }
}

/// An item that was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The key's database.
    pub db: u8,
    /// The key.
    pub key: Box<[u8]>,
    /// The position, and the class of the file.
    pub place: Place,
    /// When the key expires.
    pub deadline: Deadline,
    /// The packed IDEM record.
    pub value: Value,
}

/// The value of a [`Stored`] item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// The checked bytes.
    Bytes(Vec<u8>),
    /// The value has this length. The caller has not asked for it, or has no budget for it.
    Skipped(u32),
    /// The key block names the item, but the item is unreadable or empty.
    Lost,
}
