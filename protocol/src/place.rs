//! The names of result files and of their items. Log records contain them too.

use crate::cursor::{Cursor, Short};
use crate::{Deadline, Lsn, UnixMs};
use std::fmt;

/// Lifetimes outside this range share the classes of its ends: about a second and 100 days.
const LIFETIME_MS_MIN: u64 = 1 << 10;
const LIFETIME_MS_MAX: u64 = 1 << 33;

/// Identifies an item and its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The lsn of the record, plus the part's number in a transaction. A record has more bytes than parts.
    pub position: u64,
    /// The binary logarithm of the lifetime in milliseconds, from 10 to 33.
    pub class: u8,
}

impl Place {
    /// The place of a put with this record time and deadline.
    pub fn new(position: u64, time: UnixMs, deadline: Deadline) -> Place {
        let lifetime_ms = deadline.get().saturating_sub(time.get());
        let [class, ..] = lifetime_ms
            .clamp(LIFETIME_MS_MIN, LIFETIME_MS_MAX)
            .ilog2()
            .to_le_bytes();
        Place { position, class }
    }
}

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
