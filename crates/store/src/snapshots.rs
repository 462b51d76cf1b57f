//! Decides when a span ends, and takes each snapshot from its start to its publication.
//!
//! The log between two snapshots is about as long as the first of them, or longer. Snapshots therefore write at most one byte
//! per byte of log. Further snapshots run only on request, to free disk space, or to replace a damaged file.

use std::time::Duration;

use idem_engine::Log;
use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::Lsn;
use idem_protocol::snapshot::SNAPSHOTS_KEPT;
use idem_wal::housekeeping::Task;
use idem_wal::snapshot::FinishedSnapshot;

use crate::log::StoreLog;
use crate::messages::Effect;
use crate::turn::Turn;

/// The delay of the next automatic snapshot after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// A snapshot for dead files waits for this multiple of the last snapshot's duration, and at least for `PAUSE_MIN`.
const PAUSE_FACTOR: u32 = 9;
const PAUSE_MIN: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The snapshot with this start waits for the files below it.
    Chosen(Lsn),
    Writing,
    /// The snapshot waits for the log. The flag says that the sync is requested.
    Written(FinishedSnapshot, bool),
    /// Housekeeping publishes the snapshot of this length.
    Publishing(u64),
}

#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    phase: Phase,
    /// The start and the length of the newest snapshot.
    pub(crate) newest: Option<(Lsn, u64)>,
    /// The start of the snapshot before it, or 0 if this run does not know it.
    older: Lsn,
    /// The snapshots with a new start that this run has published.
    pub(crate) count: u64,
    /// A snapshot with an earlier start does not count. Retention would still keep the one that the start has skipped.
    pub(crate) counts_from: Option<Lsn>,
    is_requested: bool,
    /// The snapshots that a shortage still asks for, and their expected size when it asked.
    owed: u8,
    shortage: Option<u64>,
    began_at: Duration,
    /// The end of the pause after the last snapshot.
    pub(crate) rested_at: Duration,
    /// Present after a failure.
    pub(crate) retry_at: Option<Duration>,
    pub(crate) sealed_at: Duration,
    /// A replica wants a snapshot, and has no new start for it.
    pub(crate) lacks_start: bool,
}

impl Snapshots {
    /// Whether a snapshot has its list of files, and is not published yet.
    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.phase, Phase::Idle | Phase::Chosen(_))
    }

    pub(crate) fn request(&mut self) {
        self.is_requested = true;
        if let Phase::Chosen(_) = self.phase {
            self.phase = Phase::Idle;
        }
    }

    /// Asks for snapshots that trim the log. `expected_bytes` is the length of the next one.
    pub(crate) fn note_shortage(&mut self, expected_bytes: u64) {
        // A new shortage frees the log between the snapshots. Later, snapshots of half the length replace the larger ones.
        if self.shortage.is_none_or(|before| expected_bytes < before / 2) {
            self.owed = SNAPSHOTS_KEPT;
            self.shortage = Some(expected_bytes);
        }
    }

    pub(crate) fn end_shortage(&mut self) {
        self.owed = 0;
        self.shortage = None;
    }

    /// Whether new snapshots would free more log than one of them takes, and about a segment at least.
    pub(crate) fn hold_log<L: AsMut<StoreLog>>(&self, turn: &mut Turn<'_, L>) -> bool {
        let worthwhile = turn
            .log
            .as_mut()
            .batch
            .segment_bytes_for(0)
            .max(self.newest.unwrap_or_default().1);
        turn.node.appended().bytes_since(self.older) >= worthwhile
    }

    /// Appends a Seal if this node may, and returns whether it has.
    pub(crate) fn seal<L: Log>(&mut self, turn: &mut Turn<'_, L>) -> bool {
        let is_sealed = turn.may_append() && turn.node.append_seal(turn.inputs.time, turn.log);
        if is_sealed {
            self.sealed_at = turn.inputs.now;
        }
        is_sealed
    }

    /// The log since the last Seal.
    pub(crate) fn span_bytes<L>(&self, turn: &Turn<'_, L>) -> u64 {
        turn.node.appended().bytes_since(self.span_start(turn))
    }

    fn span_start<L>(&self, turn: &Turn<'_, L>) -> Lsn {
        turn.node
            .catalog()
            .span_start()
            .max(self.newest.unwrap_or_default().0)
    }

    /// `is_wanted` asks for a snapshot ahead of the schedule. `write_failure` is the error that keeps files from the disk.
    pub(crate) fn advance<L: Log + AsMut<StoreLog>>(
        &mut self,
        is_wanted: bool,
        write_failure: Option<&str>,
        turn: &mut Turn<'_, L>,
    ) {
        self.lacks_start = false;
        self.retry_at.take_if(|at| *at <= turn.inputs.now);
        if turn.inputs.is_stopping && !self.is_running() {
            if self.is_requested {
                self.end(Err("the server is stopping or restarting".to_owned()), turn);
            }
            return;
        }
        if matches!(self.phase, Phase::Idle) && (self.is_requested || self.retry_at.is_none()) {
            self.phase = self
                .choose_start(is_wanted || self.owed > 0, turn)
                .map_or(Phase::Idle, Phase::Chosen);
        }
        self.phase = match std::mem::take(&mut self.phase) {
            Phase::Chosen(start) if turn.node.catalog().is_indexed_below(start) => {
                (self.is_requested, self.began_at) = (false, turn.inputs.now);
                turn.emit(Effect::WriteSnapshot(
                    start,
                    SnapshotCursor::new(turn.node.keyspace(), start),
                ));
                Phase::Writing
            }
            Phase::Chosen(_) if self.is_requested && write_failure.is_some() => {
                return self.end(Err(write_failure.unwrap_or_default().to_owned()), turn);
            }
            Phase::Written(
                FinishedSnapshot {
                    temporary,
                    start,
                    end,
                    bytes,
                },
                _,
            ) if end <= turn.node.synced() => {
                turn.emit(Effect::Housekeep(Task::PublishSnapshot {
                    temporary,
                    start,
                    end,
                }));
                Phase::Publishing(bytes)
            }
            Phase::Written(finished, false) if finished.end <= turn.node.written() => {
                turn.emit(Effect::SyncLog);
                Phase::Written(finished, true)
            }
            waiting => waiting,
        };
    }

    fn choose_start<L: Log + AsMut<StoreLog>>(
        &mut self,
        is_wanted: bool,
        turn: &mut Turn<'_, L>,
    ) -> Option<Lsn> {
        let (newest, bytes) = self.newest.unwrap_or_default();
        let (grown, interval) = (
            turn.node.appended().bytes_since(newest),
            turn.inputs.settings.snapshot_wal_bytes.max(bytes),
        );
        let is_urgent = is_wanted || self.is_requested;
        if is_urgent && turn.may_append() && !self.seal(turn) && !turn.log.as_mut().has_disk_error() {
            return None;
        }
        // A replica cannot append a Seal. A span without items has no file, so a snapshot can start anywhere in it.
        let is_sealed = self.span_start(turn) > newest && !self.is_requested;
        let starts_here = !is_sealed
            && !turn.span_has_items()
            && (is_urgent || (turn.node.is_replica() && grown / 2 >= interval));
        let start = if starts_here {
            turn.node.appended()
        } else {
            self.span_start(turn)
        };
        self.lacks_start = is_wanted && start == newest;
        (self.is_requested || (start > newest && (is_wanted || grown >= interval))).then_some(start)
    }

    pub(crate) fn written<L>(&mut self, result: Result<FinishedSnapshot, String>, turn: &mut Turn<'_, L>) {
        match result {
            Ok(finished) => self.phase = Phase::Written(finished, false),
            Err(reason) => self.end(Err(reason), turn),
        }
    }

    /// Ends the snapshot with its start, or with the reason of its failure.
    pub(crate) fn end<L>(&mut self, result: Result<Lsn, String>, turn: &mut Turn<'_, L>) {
        let now = turn.inputs.now;
        self.is_requested &= self.is_running();
        if let (Phase::Publishing(bytes), Ok(start)) = (std::mem::take(&mut self.phase), &result) {
            let before = self.newest.replace((*start, bytes)).map(|(before, _)| before);
            let is_new = before < Some(*start) && self.counts_from <= Some(*start);
            self.older = before.filter(|_| is_new).unwrap_or(self.older);
            (self.count, self.owed) = (
                self.count + u64::from(is_new),
                self.owed.saturating_sub(is_new.into()),
            );
            // A replica must not miss one of the two Seals with which an idle primary frees the same files.
            let pause_min = if turn.node.is_replica() {
                Duration::ZERO
            } else {
                PAUSE_MIN
            };
            self.rested_at = now + (now.saturating_sub(self.began_at) * PAUSE_FACTOR).max(pause_min);
        }
        self.retry_at = result.is_err().then(|| now + RETRY_AFTER);
        turn.emit(Effect::SnapshotEnded(result));
    }
}
