//! The node's interface to the log.
//!
//! The caller passes the log with each command, so tests can use a simulated disk or a vector. The trait hides
//! segments, frames and syncs.

use idem_protocol::wal::{RawRecord, Record};
use idem_protocol::{Lsn, UnixMs};

use crate::space::Write;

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

/// The appending side of a log, as the node sees it.
pub trait Log {
    /// Reserves `record_bytes`, including record headers, in the open commit group. The node may append less. A new
    /// reservation replaces the rest of the previous one. A real log follows the [space table](crate::space).
    fn reserve(&mut self, write: Write, record_bytes: u64) -> Reservation;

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

    /// False while the log cannot be written. The node then decides at the log time, so TTLs stop counting down while keys
    /// cannot expire. A log may always return true and only refuse reservations. That changes the reported TTLs, but
    /// not which keys exist.
    fn can_write(&self) -> bool {
        true
    }
}
