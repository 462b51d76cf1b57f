//! Implements the engine's [`Log`] trait, and decides which records a full log still takes.
//!
//! The log keeps one spare for COMPLETE and ABORT, so that a full disk refuses BEGIN first.
//!
//! | the record | a completion | any other write |
//! |---|---|---|
//! | leaves the completion spare | is granted | is granted |
//! | needs the completion spare | takes it if no other spare can be allocated | needs another spare |
//! | finds no completion spare | is granted if it leaves room for essential records | needs a new completion spare |
//!
//! EXTEND counts as a completion while more than half of the completion spare is free.

mod spares;

use idem_engine::{Log, Reservation};
use idem_protocol::lsn::Lsn;
use idem_protocol::time::UnixMs;
use idem_protocol::wal::{RECORD_HEADER_BYTES, RawRecord, Record};
use idem_wal::batch::{Batch, COMPLETION_BYTES, Group, Headroom, NotReserved};

use self::spares::Spares;

/// Maximum closed groups that wait for the wal thread. This bounds the records that exist only in memory.
const CLOSED_GROUPS_MAX: usize = 64;
/// Maximum bytes in closed groups: about one full group.
const CLOSED_BYTES_MAX: usize = 8 << 20;

/// Completions leave this much of the last segment: enough for some hundred starts and Clock records.
const ESSENTIAL_BYTES: u64 = 16 << 10;

/// The appending side of the log.
pub struct StoreLog {
    /// The open commit group.
    pub batch: Batch,
    /// The state of spare segment allocation.
    pub(crate) spares: Spares,
    /// Groups that were closed early and are not submitted yet.
    pub closed: Vec<Group>,
    /// Since this lsn, the primary depends on a member whose disk is full. That member's space is kept for completions.
    members_lack_space: Option<Lsn>,
}

impl StoreLog {
    fn new(batch: Batch, spares: Spares) -> StoreLog {
        StoreLog {
            batch,
            spares,
            closed: Vec::new(),
            members_lack_space: None,
        }
    }

    /// Continues the log at the end of `batch`. Its disk has `free_bytes` left.
    pub fn open(batch: Batch, free_bytes: u64) -> StoreLog {
        // The newest segment may be a former completion spare. A BEGIN must not enter it before the first allocation has
        // failed.
        let expects_failure = |bytes| free_bytes < bytes;
        let spares = Spares::new(batch.wants_completion_spare().is_some_and(expects_failure));
        StoreLog::new(batch, spares)
    }

    /// The log of a loading server. It rejects every record.
    pub fn unopened() -> StoreLog {
        let mut log = StoreLog::new(Batch::default(), Spares::default());
        log.spares.set_stalled(true);
        log
    }

    /// Rejects or allows the writes other than completions.
    pub fn limit_to_completions(&mut self, is_limited: bool) {
        self.members_lack_space = is_limited.then(|| self.members_lack_space.unwrap_or(self.appended()));
    }

    /// Whether the wal thread is stalled or an allocation has failed.
    pub fn has_disk_error(&self) -> bool {
        self.spares.is_stalled() || self.spares.has_failed()
    }

    /// Whether a command waits for a spare that the disk may still supply.
    pub fn waits_for_spare(&self) -> bool {
        self.spares.is_waited_for()
    }

    /// Changes `wal-segment-bytes`.
    pub fn set_segment_bytes(&mut self, bytes: u64) {
        self.batch.set_segment_bytes(bytes);
        self.spares.forget_failures();
    }

    /// Whether there is a group to submit.
    pub fn has_group(&self) -> bool {
        !self.batch.is_empty() || !self.closed.is_empty()
    }

    /// The file length of the next spare to preallocate.
    pub(crate) fn wants_spare(&self) -> Option<u64> {
        self.batch.wants_completion_spare().or(self.batch.wants_spare())
    }

    /// Whether the last allocation of a regular spare has failed.
    pub(crate) fn has_spare_failed(&self) -> bool {
        self.spares.has_failed_up_to(self.batch.completion_spare_bytes())
    }

    /// Whether a used spare cannot be replaced. The log may still have room for many records.
    pub(crate) fn lacks_spare(&self) -> bool {
        self.wants_spare()
            .is_some_and(|bytes| self.spares.has_failed_up_to(bytes))
    }

    /// Whether the last reservation leaves enough space for completions.
    fn has_headroom(&self) -> bool {
        match self.batch.headroom() {
            Headroom::Spare => true,
            // On a healthy disk, a write does not wait for a spare that is being allocated, for example after a start.
            Headroom::Segment => !self.has_spare_failed() && !self.spares.expects_failure(),
            Headroom::Insufficient => false,
        }
    }

    /// Requests other space for a record that would move the open group into the completion spare.
    fn need_other_spare(&mut self, record_bytes: u64) -> Reservation {
        if !self.batch.is_empty() {
            // The record may fit a smaller spare when it starts the next group.
            return Reservation::Wait;
        }
        self.spares.need(self.batch.segment_bytes_for(record_bytes))
    }

    /// Reserves space for a record that must leave room for completions.
    fn reserve_with_headroom(&mut self, record_bytes: u64) -> Reservation {
        match self.reserve_anywhere(record_bytes) {
            Reservation::Granted if !self.has_headroom() => match self.batch.wants_completion_spare() {
                Some(bytes) => self.spares.need(bytes),
                None => self.need_other_spare(record_bytes),
            },
            reservation => reservation,
        }
    }

    fn reserve_anywhere(&mut self, record_bytes: u64) -> Reservation {
        if self.spares.is_stalled() {
            // Free space in the segment is useless while writes fail.
            return Reservation::NoSpace;
        }
        match self.batch.reserve(record_bytes) {
            Ok(()) => Reservation::Granted,
            Err(NotReserved::GroupFull) => Reservation::Wait,
            Err(NotReserved::NeedsSpare { bytes }) => self.spares.need(bytes),
        }
    }
}

impl AsMut<StoreLog> for StoreLog {
    fn as_mut(&mut self) -> &mut StoreLog {
        self
    }
}

impl Log for StoreLog {
    fn reserve(&mut self, record_bytes: u64) -> Reservation {
        if self.members_lack_space.is_some() {
            return Reservation::NoSpace;
        }
        self.reserve_with_headroom(record_bytes)
    }

    /// A member that lacks space gets it back only if its records expire.
    fn reserve_expiry(&mut self) -> Reservation {
        self.reserve_with_headroom(RECORD_HEADER_BYTES as u64)
    }

    fn reserve_extension(&mut self, record_bytes: u64) -> Reservation {
        let half_bytes = self.batch.completion_spare_bytes() / 2;
        // A member does not report its free bytes. Frames and seals can double the size of small records.
        if self
            .members_lack_space
            .is_some_and(|since| 2 * self.appended().bytes_since(since) >= half_bytes)
        {
            return Reservation::NoSpace;
        }
        match self.reserve_with_headroom(record_bytes) {
            Reservation::NoSpace => match self.reserve_completion(record_bytes) {
                Reservation::Granted if self.batch.free_bytes() <= half_bytes => Reservation::NoSpace,
                reservation => reservation,
            },
            reservation => reservation,
        }
    }

    fn reserve_completion(&mut self, record_bytes: u64) -> Reservation {
        let kept_bytes = self.batch.wants_completion_spare().map_or(0, |_| ESSENTIAL_BYTES);
        self.reserve_essential(record_bytes + kept_bytes)
    }

    fn reserve_essential(&mut self, record_bytes: u64) -> Reservation {
        let has_spare = self.batch.wants_completion_spare().is_none();
        match self.reserve_anywhere(record_bytes) {
            // Taking the spare on a healthy disk would stall every BEGIN until its replacement is ready.
            Reservation::Granted if has_spare && !self.has_headroom() => {
                match self.need_other_spare(record_bytes) {
                    Reservation::NoSpace => Reservation::Granted,
                    reservation => reservation,
                }
            }
            // A disk without room for a regular spare may still hold a small one. A start leaves such a disk when it
            // gives up the completion spare for a cut file.
            Reservation::NoSpace if !has_spare && self.can_write() => self
                .spares
                .need(COMPLETION_BYTES.min(self.batch.completion_spare_bytes())),
            reservation => reservation,
        }
    }

    fn close_group(&mut self) -> bool {
        let closed: usize = self.closed.iter().map(|group| group.bytes.len()).sum();
        if self.closed.len() >= CLOSED_GROUPS_MAX || closed >= CLOSED_BYTES_MAX {
            return self.batch.is_empty();
        }
        self.closed.extend(self.batch.take(Vec::new()));
        true
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        self.batch.append(time, db, record)
    }

    fn append_raw(&mut self, raw: &RawRecord<'_>, _: &Record<'_>) -> Lsn {
        self.batch.append_raw(raw)
    }

    fn appended(&self) -> Lsn {
        self.batch.appended()
    }

    fn can_write(&self) -> bool {
        !self.spares.is_stalled()
    }
}

#[cfg(test)]
mod tests;
