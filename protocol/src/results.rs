//! Result files, which hold completed IDEM records that have left memory.
//!
//! A file is a sequence of items and has no header. An item is a StringPut record. Its lsn field holds the file's id plus
//! the item's offset, so an item that was read from the wrong place fails its check.
//!
//! The files are local to a node. Only snapshots refer to them.

use std::fmt;

use crate::wal::{RECORD_HEADER_BYTES, RawRecord, Record, RecordError};
use crate::{Deadline, Lsn, UnixMs};

const SUFFIX: &str = ".res";

/// The random id of a result file. A copy of the file keeps it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId(pub u64);

impl FileId {
    /// The name in `results/`: 16 hexadecimal digits and `.res`.
    pub fn name(self) -> String {
        self.to_string()
    }

    /// The inverse of [`FileId::name`].
    pub fn parse(name: &str) -> Option<FileId> {
        let id = FileId(u64::from_str_radix(name.strip_suffix(SUFFIX)?, 16).ok()?);
        (id.name() == name).then_some(id)
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{SUFFIX}", self.0)
    }
}

/// The location of a spilled record. References sort by file and offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Reference {
    /// The file that holds the item.
    pub file: FileId,
    /// The item's offset in bytes.
    pub offset: u32,
    /// The length of the packed IDEM record.
    pub value_bytes: u32,
}

impl Reference {
    /// The length of the whole item under `key`.
    pub fn item_bytes(self, key: &[u8]) -> u64 {
        // Two length prefixes and the deadline.
        (RECORD_HEADER_BYTES + 4 + 4 + 8 + key.len()) as u64 + u64::from(self.value_bytes)
    }
}

/// A closed file, as a snapshot lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedFile {
    /// The file.
    pub id: FileId,
    /// Its length. Items after this length are lost, and 0 means that the whole file is lost.
    pub bytes: u64,
    /// The latest deadline that an item had when it was written. It is none if any item had none.
    pub last_deadline: Deadline,
}

/// One item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Item<'a> {
    /// The key's database.
    pub db: u8,
    /// The key.
    pub key: &'a [u8],
    /// The deadline when the item was written. The entry's deadline can change later.
    pub deadline: Deadline,
    /// The packed IDEM record.
    pub value: &'a [u8],
}

/// Why bytes are not the expected item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ItemError {
    /// The length or the checksum is wrong.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The checksum is valid, but the item belongs to another file, offset or key.
    #[error("the item belongs to another file, offset or key")]
    Misplaced,
}

fn address(file: FileId, offset: u32) -> Lsn {
    Lsn::new(file.0.wrapping_add(u64::from(offset)))
}

impl<'a> Item<'a> {
    /// Appends the item that will lie at `offset` of `file`. `time` is the log's time, and only informs tools.
    pub fn encode(&self, file: FileId, offset: u32, time: UnixMs, out: &mut Vec<u8>) {
        let Item {
            db,
            key,
            deadline,
            value,
        } = *self;
        Record::StringPut { key, deadline, value }.encode(address(file, offset), time, db, out);
    }

    /// Decodes the item of `key` that `reference` names, and checks all of it.
    pub fn decode(bytes: &'a [u8], db: u8, key: &[u8], reference: Reference) -> Result<Self, ItemError> {
        let item = Item::parse(bytes, reference.file, reference.offset)?;
        let is_expected = (item.db, item.key, item.value.len()) == (db, key, reference.value_bytes as usize);
        is_expected.then_some(item).ok_or(ItemError::Misplaced)
    }

    /// Decodes the item at the front of `bytes`, and checks that it belongs at `offset` of `file`.
    pub fn parse(bytes: &'a [u8], file: FileId, offset: u32) -> Result<Self, ItemError> {
        let raw = RawRecord::parse(bytes)?;
        let item = Item::of(&raw).filter(|_| raw.lsn == address(file, offset));
        item.ok_or(ItemError::Misplaced)
    }

    fn of(raw: &RawRecord<'a>) -> Option<Self> {
        let Ok(Record::StringPut { key, deadline, value }) = raw.decode() else {
            return None;
        };
        Some(Item {
            db: raw.db,
            key,
            deadline,
            value,
        })
    }
}

/// Items on a link of the kind `Repair`.
///
/// A request's value is the wanted length in four bytes. An answer's value is the record, or empty.
pub mod transfer {
    use super::{FileId, Item};
    use crate::UnixMs;
    use crate::wal::{RECORD_BYTES_MAX, RECORD_HEADER_BYTES, RawRecord};

    /// Appends a request or an answer.
    pub fn encode(item: Item<'_>, out: &mut Vec<u8>) {
        item.encode(FileId(0), 0, UnixMs::ZERO, out);
    }

    /// The number of bytes after a record header, or `None` for an impossible length.
    pub fn body_bytes(header: &[u8]) -> Option<u64> {
        let length = RawRecord::declared_len(header).filter(|length| *length <= RECORD_BYTES_MAX)?;
        length.checked_sub(RECORD_HEADER_BYTES as u64)
    }

    /// Checks and decodes a request or an answer.
    pub fn decode(bytes: &[u8]) -> Option<Item<'_>> {
        Item::parse(bytes, FileId(0), 0).ok()
    }
}

/// Encoded items for the end of one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The file. Offset 0 creates it.
    pub file: FileId,
    /// The file's present length.
    pub offset: u32,
    /// Whole items. Each begins below 4 GiB.
    pub bytes: Vec<u8>,
}

impl Append {
    /// The items and their locations. This skips the checksums, because the bytes have never left memory.
    pub fn items(&self) -> impl Iterator<Item = (Reference, Item<'_>)> {
        crate::wal::scan::records(&self.bytes).filter_map(|(at, raw)| {
            let item = Item::of(&raw)?;
            let reference = Reference {
                file: self.file,
                offset: self.offset.checked_add(u32::try_from(at).ok()?)?,
                value_bytes: u32::try_from(item.value.len()).ok()?,
            };
            Some((reference, item))
        })
    }
}

/// One step of spilling. The engine plans it, and the wal crate performs it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Spill {
    /// The writes, at most one per file.
    pub appends: Vec<Append>,
    /// The files to sync and close after the writes.
    pub closes: Vec<FileId>,
}
