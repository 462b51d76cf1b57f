//! Checks memory and reserves log space before a command or transaction changes anything.

use idem_protocol::UnixMs;
use idem_protocol::command::errors::Text;
use idem_protocol::wal::{RECORD_HEADER_BYTES, Record};

use super::Node;
use crate::log::{Log, Reservation};
use crate::space::{Evidence, ResultBacklog, Space, Verdict, Write};

pub(super) const NO_SPACE: &str = "MISCONF Log disk is full; the command was not executed. Reads still work.";

const NO_SPACE_FOR_RESULTS: &str =
    "MISCONF The disk has no room for more results; the command was not executed. Reads still work.";

/// The conditions of one attempt to run a command. They include what earlier attempts found out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    /// The time to decide at. It is the log time if `can_write` is false.
    pub(super) now: UnixMs,
    pub(super) can_write: bool,
    /// Eviction has failed to free memory.
    pub(super) out_of_memory: bool,
}

/// The reason why an attempt stopped before it changed anything.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obstacle {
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
    /// Tells the node how full its disk is.
    pub fn set_space(&mut self, space: Space) {
        self.space = space;
    }

    /// Sets [`ResultBacklog::limit_bytes`]. A new node has no limit.
    pub fn limit_backlog(&mut self, limit_bytes: Option<u64>) {
        self.backlog_limit_bytes = limit_bytes;
    }

    /// Executes the rows of the [space table](crate::space) that concern the result files.
    #[inline]
    pub fn files_verdict(&self, write: Write) -> Verdict {
        let backlog = self.backlog_limit_bytes.map(|limit_bytes| ResultBacklog {
            bytes: self.keyspace.resident_bytes(),
            limit_bytes,
        });
        let evidence = Evidence {
            space: self.space,
            backlog,
            ..Evidence::default()
        };
        evidence.verdict(write)
    }

    /// Whether a BEGIN would wait for the result files now.
    pub fn waits_for_files(&self) -> bool {
        self.files_verdict(Write::NewData) == Verdict::Wait
    }

    /// Commits one of the node's own records, and returns whether the log had room for it.
    pub(crate) fn commit_if_reserved<L: Log>(
        &mut self,
        write: Write,
        log: &mut L,
        now: UnixMs,
        db: u8,
        record: &Record<'_>,
    ) -> bool {
        let is_granted = log.reserve(write, record.encoded_len()) == Reservation::Granted;
        if is_granted {
            self.commit(log, now.max(self.log_time()), db, record);
        }
        is_granted
    }

    /// Whether the disk takes a record of `bytes` that its command can do without.
    #[cold]
    pub(super) fn has_space_for<L: Log>(
        &self,
        bytes: u64,
        joins_group: bool,
        attempt: Attempt,
        log: &mut L,
    ) -> Result<bool, Obstacle> {
        if !attempt.can_write || self.files_verdict(Write::NewData) != Verdict::Run {
            return Ok(false);
        }
        match reserve(log, bytes, false, joins_group, Write::NewData) {
            Err(Obstacle::NoSpace) => Ok(false),
            reserved => reserved.map(|()| true),
        }
    }

    /// Checks whether a write may proceed. Returns the error reply if it must be refused.
    #[inline]
    pub(super) fn check_write(
        &self,
        write: Write,
        needs_memory: bool,
        attempt: Attempt,
    ) -> Result<Option<Text>, Obstacle> {
        match self.files_verdict(write) {
            Verdict::Run => {}
            // The log will refuse the write, so the backlog does not count.
            Verdict::Wait if !attempt.can_write => {}
            Verdict::Wait => return Err(Obstacle::FilesBehind),
            Verdict::Fail | Verdict::Half => return Ok(Some(NO_SPACE_FOR_RESULTS.into())),
        }
        // Eviction writes records. If the log is full too, the error is MISCONF.
        if needs_memory && self.is_out_of_memory() && (attempt.can_write || !self.evicts()) {
            return if attempt.out_of_memory {
                Ok(Some(self.no_memory()))
            } else {
                Err(Obstacle::Memory)
            };
        }
        Ok((!attempt.can_write).then(|| NO_SPACE.into()))
    }
}

/// Reserves space for a record of `record_bytes`. Without a record, reserves a Clock record if `needs_clock` is set.
pub(super) fn reserve<L: Log>(
    log: &mut L,
    record_bytes: u64,
    needs_clock: bool,
    joins_group: bool,
    write: Write,
) -> Result<(), Obstacle> {
    if record_bytes == 0 && !needs_clock {
        return Ok(());
    }
    if !joins_group && !log.close_group() {
        return Err(Obstacle::LogBusy);
    }
    let bytes = record_bytes.max(RECORD_HEADER_BYTES as u64);
    match log.reserve(write, bytes) {
        Reservation::Granted => Ok(()),
        Reservation::Wait => Err(Obstacle::LogBusy),
        Reservation::NoSpace => Err(Obstacle::NoSpace),
    }
}
