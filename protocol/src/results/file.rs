//! The description of a result file in a snapshot.

use crate::Deadline;
use crate::cursor::{Cursor, Short};
use crate::place::FileId;

/// Computes [`ListedFile::checksum`]. A CRC would not tell blocks apart that end with their own CRC.
pub type Checksum = xxhash_rust::xxh3::Xxh3Default;

/// A sealed file, as a snapshot lists it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedFile {
    /// The name.
    pub id: FileId,
    /// The position of the first item. It identifies the file until its Seal.
    pub first: u64,
    /// The length.
    pub bytes: u64,
    /// XXH3-64 of all bytes.
    pub checksum: u64,
    /// The latest deadline of an item.
    pub last_deadline: Deadline,
    /// The number of items.
    pub items: u64,
    /// The number of key blocks. The counts block has this number.
    pub blocks: u64,
}

impl ListedFile {
    /// The offset of the 16 bytes in the directory that hold the start and the end of a block.
    pub fn directory_offset(&self, block: u64) -> u64 {
        let entries = self.blocks.saturating_add(2).saturating_sub(block);
        self.bytes.saturating_sub(entries.saturating_mul(8))
    }

    /// Whether an item of this file can have `position`.
    pub fn spans(&self, position: u64) -> bool {
        (self.first..self.id.seal.get()).contains(&position)
    }

    /// Appends the 65 bytes of the description.
    pub fn put(&self, out: &mut Vec<u8>) {
        self.id.put(out);
        let fields = [
            self.first,
            self.bytes,
            self.checksum,
            self.last_deadline.get(),
            self.items,
            self.blocks,
        ];
        out.extend(fields.into_iter().flat_map(u64::to_le_bytes));
    }

    /// The inverse of [`ListedFile::put`].
    pub fn read(cursor: &mut Cursor<'_>) -> Result<ListedFile, Short> {
        Ok(ListedFile {
            id: FileId::read(cursor)?,
            first: cursor.u64()?,
            bytes: cursor.u64()?,
            checksum: cursor.u64()?,
            last_deadline: Deadline::at(cursor.u64()?),
            items: cursor.u64()?,
            blocks: cursor.u64()?,
        })
    }
}
