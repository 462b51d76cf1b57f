//! The name of a result file, and its description in a snapshot.

use crate::cursor::{Cursor, Short};
use crate::{Deadline, Lsn};
use std::fmt;

/// Computes [`ListedFile::checksum`]. A CRC would not tell blocks apart that end with their own CRC.
pub type Checksum = xxhash_rust::xxh3::Xxh3Default;

/// The name of a result file. Names sort by class, and then by age.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileId {
    /// The class of the items' lifetimes.
    pub class: u8,
    /// The lsn of the Seal record. All items lie below it.
    pub seal: Lsn,
    /// The random id of that record.
    pub nonce: u64,
}

impl FileId {
    /// The name in `results/`: `<lsn>-<id>-<class>.res`.
    pub fn name(self) -> String {
        self.to_string()
    }

    /// The inverse of [`FileId::name`].
    pub fn parse(name: &str) -> Option<FileId> {
        let mut parts = name.split(['-', '.']);
        let id = FileId {
            seal: Lsn::new(parts.next()?.parse().ok()?),
            nonce: u64::from_str_radix(parts.next()?, 16).ok()?,
            class: parts.next()?.parse().ok()?,
        };
        (id.name() == name).then_some(id)
    }

    /// Appends the 17 bytes of the name.
    pub fn put(self, out: &mut Vec<u8>) {
        out.extend(self.seal.get().to_le_bytes());
        out.extend(self.nonce.to_le_bytes());
        out.push(self.class);
    }

    /// The inverse of [`FileId::put`].
    pub fn read(cursor: &mut Cursor<'_>) -> Result<FileId, Short> {
        Ok(FileId {
            seal: cursor.lsn()?,
            nonce: cursor.u64()?,
            class: cursor.u8()?,
        })
    }
}

impl fmt::Display for FileId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:020}-{:016x}-{}.res",
            self.seal.get(),
            self.nonce,
            self.class
        )
    }
}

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
