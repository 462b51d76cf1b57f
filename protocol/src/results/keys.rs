//! The blocks after a file's items. Each ends with a CRC-32 over the file's name, the block's number and its bytes.

use super::item::{Bucket, Item};
use crate::Deadline;
use crate::cursor::{Cursor, Short, put_string};
use crate::place::FileId;
use crate::wal::RECORD_HEADER_BYTES;

/// The items of each bucket, in ascending order. Items that a range has hidden before the Seal do not count.
pub type Counts = Vec<(Bucket, u32)>;

/// The description of one item in a key block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyEntry<'a> {
    /// The key's database.
    pub db: u8,
    /// The key.
    pub key: &'a [u8],
    /// When the key expires.
    pub deadline: Deadline,
    /// The item's position.
    pub position: u64,
    /// The length of the packed IDEM record.
    pub value_bytes: u32,
    /// The item's offset. A block stores only its first one, because the items follow each other.
    pub offset: u64,
}

impl<'a> KeyEntry<'a> {
    /// Describes the item at `offset`.
    pub fn of(item: &Item<'a>, offset: u64) -> Self {
        KeyEntry {
            db: item.db,
            key: item.key,
            deadline: item.deadline,
            position: item.position,
            value_bytes: u32::try_from(item.value.len()).expect("a value fits one record"),
            offset,
        }
    }

    /// The length of the item.
    pub fn item_bytes(&self) -> u64 {
        // Two length prefixes and the deadline.
        (RECORD_HEADER_BYTES + 4 + 4 + 8 + self.key.len()) as u64 + u64::from(self.value_bytes)
    }

    pub(super) fn put(&self, block: &mut Vec<u8>) {
        if block.is_empty() {
            block.extend(self.offset.to_le_bytes());
        }
        block.push(self.db);
        put_string(block, self.key);
        block.extend(self.deadline.get().to_le_bytes());
        block.extend(self.position.to_le_bytes());
        block.extend(self.value_bytes.to_le_bytes());
    }

    fn read(cursor: &mut Cursor<'a>, offset: u64) -> Result<Self, Short> {
        Ok(KeyEntry {
            db: cursor.u8()?,
            key: cursor.string()?,
            deadline: Deadline::at(cursor.u64()?),
            position: cursor.u64()?,
            value_bytes: cursor.u32()?,
            offset,
        })
    }
}

pub(super) fn block_crc(file: FileId, number: u64, bytes: &[u8]) -> [u8; 4] {
    let (mut crc, mut name) = (crc32fast::Hasher::new(), Vec::new());
    file.put(&mut name);
    [&name[..], &number.to_le_bytes(), bytes]
        .iter()
        .for_each(|part| crc.update(part));
    crc.finalize().to_le_bytes()
}

fn checked(file: FileId, number: u64, block: &[u8]) -> Option<Cursor<'_>> {
    let (bytes, crc) = block.split_last_chunk()?;
    (*crc == block_crc(file, number, bytes)).then(|| Cursor::new(bytes))
}

/// Decodes the key block with this `number`. Returns `None` if it is damaged.
pub fn decode_keys(file: FileId, number: u64, block: &[u8]) -> Option<Vec<KeyEntry<'_>>> {
    let (mut cursor, mut entries) = (checked(file, number, block)?, Vec::new());
    let mut offset = cursor.u64().ok()?;
    while !cursor.is_at_end() {
        let entry = KeyEntry::read(&mut cursor, offset).ok()?;
        offset = offset.checked_add(entry.item_bytes())?;
        entries.push(entry);
    }
    Some(entries)
}

/// Decodes the counts block, which has this `number`. Returns `None` if it is damaged.
pub fn decode_counts(file: FileId, number: u64, block: &[u8]) -> Option<Counts> {
    let (mut cursor, mut counts) = (checked(file, number, block)?, Vec::new());
    while !cursor.is_at_end() {
        counts.push((Bucket::new(cursor.u16().ok()?)?, cursor.u32().ok()?));
    }
    Some(counts)
}
