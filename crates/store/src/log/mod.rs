//! Implements the engine's [`Log`] trait.
//!
//! The log keeps one spare for COMPLETE and ABORT, so that a full disk refuses BEGIN first. This module finds out where a
//! record would fit, and executes the verdict of the [space table](idem_engine::space).

mod spares;

use idem_engine::space::{Evidence, Fit, Members, Verdict};
use idem_engine::{Log, Reservation, Space, Write};
use idem_protocol::lsn::Lsn;
use idem_protocol::time::UnixMs;
use idem_protocol::wal::{RawRecord, Record};
use idem_wal::batch::{Batch, COMPLETION_BYTES, Group, Headroom, NotReserved};

use self::spares::Spares;

/// Maximum closed groups that wait for the wal thread. This bounds the records that exist only in memory.
const CLOSED_GROUPS_MAX: usize = 64;
/// Maximum bytes in closed groups: about one full group.
const CLOSED_BYTES_MAX: usize = 8 << 20;

/// Completions leave this much of the last segment: enough for some hundred starts and Clock records.
const ESSENTIAL_BYTES: u64 = 16 << 10;
/// Frame headers can double the size of small records on disk.
const DISK_BYTES_PER_RECORD_BYTE: u64 = 2;

/// The appending side of the log.
pub struct StoreLog {
    /// The open commit group.
    pub batch: Batch,
    /// The state of spare segment allocation.
    pub(crate) spares: Spares,
    /// Groups that were closed early and are not submitted yet.
    pub closed: Vec<Group>,
    /// Since this lsn, the primary depends on a member whose disk is full. That member's space is reserved for completions.
    members_lack_space_since: Option<Lsn>,
}

impl StoreLog {
    fn new(batch: Batch, spares: Spares) -> StoreLog {
        StoreLog {
            batch,
            spares,
            closed: Vec::new(),
            members_lack_space_since: None,
        }
    }

    /// Continues the log at the end of `batch`. Its disk has `free_bytes` left.
    pub fn open(batch: Batch, free_bytes: u64) -> StoreLog {
        // The newest segment may be a former completion spare. A BEGIN must not enter it before the first allocation has
        // failed.
        let mut spares = Spares::default();
        if batch
            .wants_completion_spare()
            .is_some_and(|bytes| free_bytes < bytes)
        {
            spares.expect_failure();
        }
        StoreLog::new(batch, spares)
    }

    /// The log of a loading server. It rejects every record.
    pub fn unopened() -> StoreLog {
        let mut log = StoreLog::new(Batch::default(), Spares::default());
        log.spares.set_failing(true);
        log
    }

    /// Says whether a needed member lacks space. The space table then refuses new data and edits, and later EXTEND.
    pub fn limit_to_completions(&mut self, is_limited: bool) {
        self.members_lack_space_since =
            is_limited.then(|| self.members_lack_space_since.unwrap_or(self.appended()));
    }

    /// Whether the wal thread cannot write or an allocation has failed.
    pub fn has_disk_error(&self) -> bool {
        self.spares.is_failing() || self.spares.has_failed()
    }

    /// Whether a command waits for a spare that the disk may still supply.
    pub fn waits_for_spare(&self) -> bool {
        self.spares.is_waited_for()
    }

    /// The length of a regular segment.
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.batch.segment_bytes_for(0)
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

    /// Whether the last allocation of a regular spare or the completion spare has failed.
    pub(crate) fn has_spare_failed(&self) -> bool {
        self.spares.has_failed_up_to(self.batch.completion_spare_bytes())
    }

    /// How full the disk is, as far as the log can tell.
    pub(crate) fn space(&self) -> Space {
        match self.wants_spare() {
            Some(bytes) if self.spares.has_failed_up_to(bytes) => Space::NoSpare,
            _ => Space::Ample,
        }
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

    /// Reserves `record_bytes` in the batch if they fit anywhere. Also returns the length of the spare that would give
    /// them a better place.
    fn place(&mut self, record_bytes: u64) -> (Fit, Option<u64>) {
        match self.batch.reserve(record_bytes) {
            Err(NotReserved::GroupFull) => (Fit::NextGroup, None),
            Err(NotReserved::NeedsSpare { bytes }) => (Fit::Nowhere, Some(bytes)),
            Ok(()) if self.has_headroom() => (Fit::Free, None),
            Ok(()) if !self.has_completion_spare() => {
                (Fit::WithoutReserve, self.batch.wants_completion_spare())
            }
            // The record may fit a smaller spare when it starts the next group.
            Ok(()) if !self.batch.is_empty() => (Fit::NextGroup, None),
            Ok(()) => (
                Fit::TakesReserve,
                Some(self.batch.segment_bytes_for(record_bytes)),
            ),
        }
    }

    fn has_completion_spare(&self) -> bool {
        self.batch.wants_completion_spare().is_none()
    }

    /// The length of the smallest completion spare, if the log has none and the disk may hold that one. A start leaves
    /// such a disk when it gives up the completion spare for a cut file.
    fn small_spare_bytes(&self) -> Option<u64> {
        let bytes = COMPLETION_BYTES.min(self.batch.completion_spare_bytes());
        (!self.has_completion_spare() && !self.spares.is_refused(bytes)).then_some(bytes)
    }

    fn half_reserve_bytes(&self) -> u64 {
        self.batch.completion_spare_bytes() / 2
    }

    fn members(&self) -> Members {
        let Some(since) = self.members_lack_space_since else {
            return Members::HaveSpace;
        };
        // A member does not report its free bytes.
        let used_bytes = DISK_BYTES_PER_RECORD_BYTE * self.appended().bytes_since(since);
        if used_bytes >= self.half_reserve_bytes() {
            Members::HalfUsed
        } else {
            Members::LackSpace
        }
    }
}

impl AsMut<StoreLog> for StoreLog {
    fn as_mut(&mut self) -> &mut StoreLog {
        self
    }
}

impl Log for StoreLog {
    fn reserve(&mut self, write: Write, record_bytes: u64) -> Reservation {
        let reserved_bytes = if write == Write::Completion && !self.has_completion_spare() {
            ESSENTIAL_BYTES
        } else {
            0
        };
        let (fit, mut spare_bytes) = self.place(record_bytes + reserved_bytes);
        let mut evidence = Evidence {
            is_log_failing: self.spares.is_failing(),
            members: self.members(),
            fit,
            ..Evidence::default()
        };
        if spare_bytes.is_some_and(|bytes| self.spares.is_refused(bytes)) {
            spare_bytes = self.small_spare_bytes();
            evidence.is_spare_refused = true;
            evidence.may_get_small_spare = spare_bytes.is_some();
        }
        match evidence.verdict(write) {
            Verdict::Run => Reservation::Granted,
            Verdict::Fail => Reservation::NoSpace,
            Verdict::Wait => {
                if let Some(bytes) = spare_bytes {
                    self.spares.request(bytes);
                }
                Reservation::Wait
            }
            Verdict::Half => match self.reserve(Write::Completion, record_bytes) {
                Reservation::Granted if self.batch.free_bytes() <= self.half_reserve_bytes() => {
                    Reservation::NoSpace
                }
                reservation => reservation,
            },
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
        !self.spares.is_failing()
    }
}

#[cfg(test)]
mod tests;
