//! Checks memory and reserves log space before a command or transaction changes anything.

use idem_protocol::UnixMs;
use idem_protocol::wal::RECORD_HEADER_BYTES;

use super::Node;
use crate::decision::Effects;
use crate::log::{Admission, Log, Priority, Reservation};
use crate::request::Request;

pub(super) const NO_SPACE: &str = "MISCONF Log disk is full; the command was not executed. Reads still work.";

const NO_SPACE_FOR_RESULTS: &str =
    "MISCONF The disk has no room for more results; the command was not executed. Reads still work.";

pub(super) const NO_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The conditions of one attempt to run a command. They include what earlier attempts found out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    /// The time to decide at. It is the log time if `can_write` is false.
    pub(super) now: UnixMs,
    pub(super) can_write: bool,
    /// Eviction has failed to free memory.
    pub(super) out_of_memory: bool,
}

/// The data that a write adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Growth {
    /// The write removes data, or ends work that has run. Only a full log refuses it.
    None,
    /// The write begins work on a key that the memory already holds. Its result will need the disk.
    DiskOnly,
    /// The write is subject to every limit.
    MemoryAndDisk,
}

impl Growth {
    pub(super) fn new(needs_memory: bool) -> Growth {
        if needs_memory {
            Growth::MemoryAndDisk
        } else {
            Growth::None
        }
    }

    #[inline]
    pub(super) fn of(request: Request<'_>, effects: &Effects<'_>) -> Growth {
        match effects.begins_kept {
            Some(kept) if kept.replaces_released => Growth::DiskOnly,
            _ => Growth::new(request.needs_memory()),
        }
    }
}

/// The reason why an attempt stopped before it changed anything.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shortage {
    Memory,
    /// The log can accept the record later.
    LogBusy,
    NoSpace,
    /// The command needs reads of result files.
    NotLoaded,
    /// Too many results wait for their file.
    FilesBehind,
}

impl Node {
    /// Sets the limit on writes. A new node has no limit.
    pub fn set_admission(&mut self, admission: Admission) {
        self.admission = admission;
    }

    /// Whether a write must wait for the result files.
    #[inline]
    pub fn waits_for_files(&self, is_new_data: bool) -> bool {
        matches!(self.admission, Admission::WaitFrom(bytes) if self.keyspace.resident_bytes() >> u8::from(!is_new_data) >= bytes)
    }

    /// Whether a compaction must wait. It stops at half of the clients' limit, because SCAN's order holds its keys a second time.
    pub fn compaction_waits(&self) -> bool {
        matches!(self.admission, Admission::WaitFrom(bytes) if self.keyspace.resident_bytes() >= bytes / 2)
    }

    /// Checks whether a write may proceed. Returns the error reply if it must be refused.
    #[inline]
    pub(super) fn check_write(
        &self,
        growth: Growth,
        attempt: Attempt,
    ) -> Result<Option<&'static str>, Shortage> {
        let is_new_data = growth != Growth::None;
        if self.waits_for_files(is_new_data) {
            return Err(Shortage::FilesBehind);
        }
        if is_new_data && self.admission == Admission::Refuse {
            return Ok(Some(NO_SPACE_FOR_RESULTS));
        }
        // Eviction writes records. If the log is full too, the error is MISCONF.
        if growth == Growth::MemoryAndDisk && self.is_out_of_memory() && (attempt.can_write || !self.evicts())
        {
            return if attempt.out_of_memory {
                Ok(Some(NO_MEMORY))
            } else {
                Err(Shortage::Memory)
            };
        }
        Ok((!attempt.can_write).then_some(NO_SPACE))
    }
}

/// Reserves space for a record of `record_bytes`. Without a record, reserves a Clock record if `needs_clock` is set.
pub(super) fn reserve<L: Log>(
    log: &mut L,
    record_bytes: u64,
    needs_clock: bool,
    joins_group: bool,
    priority: Priority,
) -> Result<(), Shortage> {
    if record_bytes == 0 && !needs_clock {
        return Ok(());
    }
    if !joins_group && !log.close_group() {
        return Err(Shortage::LogBusy);
    }
    let bytes = record_bytes.max(RECORD_HEADER_BYTES as u64);
    let reservation = match priority {
        Priority::Ordinary => log.reserve(bytes),
        Priority::Extension => log.reserve_extension(bytes),
        Priority::Completion => log.reserve_completion(bytes),
    };
    match reservation {
        Reservation::Granted => Ok(()),
        Reservation::Wait => Err(Shortage::LogBusy),
        Reservation::NoSpace => Err(Shortage::NoSpace),
    }
}
