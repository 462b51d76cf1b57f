//! The node's interface to the log.
//!
//! The caller passes the log with each command, so tests can use a simulated disk or a vector. The trait hides
//! segments, frames and syncs.

use idem_protocol::wal::{RECORD_HEADER_BYTES, RawRecord, Record};
use idem_protocol::{Lsn, UnixMs};

/// The result of [`Log::reserve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reservation {
    /// [`Log::append`] of these bytes cannot fail.
    Granted,
    /// A spare segment is being prepared, or the open group is full. Retry after the next log event.
    Wait,
    /// The disk is full. Writes get `MISCONF`.
    NoSpace,
}

/// The result store's limit on writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Writes run.
    Open,
    /// New data waits while the items in the table have at least this size. Completions wait at twice that.
    WaitFrom(u64),
    /// New data gets `MISCONF`. Completions, deletions and the records of a primary are accepted.
    Refuse,
}

/// How much of a full log a write may use, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// [`Log::reserve`]
    Ordinary,
    /// [`Log::reserve_extension`]
    Extension,
    /// [`Log::reserve_completion`]
    Completion,
}

/// The appending side of a log, as the node sees it.
pub trait Log {
    /// Reserves `record_bytes`, including record headers, in the open commit group. The node may append less. A new
    /// reservation replaces the rest of the previous one.
    fn reserve(&mut self, record_bytes: u64) -> Reservation;

    /// Like [`Log::reserve`], but may use the space that the log keeps for COMPLETE and ABORT. The Clock record
    /// that ends a hold may use it too, because completions depend on it.
    fn reserve_completion(&mut self, record_bytes: u64) -> Reservation {
        self.reserve(record_bytes)
    }

    /// Like [`Log::reserve_completion`], but only while more than half of that space is left. Workers renew their holds again
    /// and again, and would otherwise leave no room for their results.
    fn reserve_extension(&mut self, record_bytes: u64) -> Reservation {
        self.reserve(record_bytes)
    }

    /// Like [`Log::reserve_completion`], but may use the log's last bytes. A node cannot recover from a full disk without
    /// these records: an EpochStart, a replica's records, and the Clock records that expiry and snapshots need.
    fn reserve_essential(&mut self, record_bytes: u64) -> Reservation {
        self.reserve_completion(record_bytes)
    }

    /// Reserves the Clock record that lets entries expire. Expiry frees space, so a log may prefer it to other writes.
    fn reserve_expiry(&mut self) -> Reservation {
        self.reserve(RECORD_HEADER_BYTES as u64)
    }

    /// Closes the open commit group, so that the next record starts a new one. Returns false if too many closed groups
    /// wait for the disk; retry after the next log event.
    fn close_group(&mut self) -> bool {
        true
    }

    /// Appends a record and returns its end lsn.
    ///
    /// # Panics
    /// If the record exceeds the reservation, or `time` is before the previous record's time.
    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn;

    /// Like [`Log::append`], for a record that is already encoded as `raw`. A real log copies the bytes.
    fn append_raw(&mut self, raw: &RawRecord<'_>, record: &Record<'_>) -> Lsn {
        self.append(raw.time, raw.db, record)
    }

    /// The end of the last record appended.
    fn appended(&self) -> Lsn;

    /// False while the log is stalled. The node then decides at the log time, so TTLs stop counting down while keys
    /// cannot expire. A log may always return true and only refuse reservations. That changes the reported TTLs, but
    /// not which keys exist.
    fn can_write(&self) -> bool {
        true
    }
}
