//! The state machine, which connects its parts.

mod events;
mod queries;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::time::Duration;

use idem_engine::{Log, Node, Space};
use idem_protocol::clock;
use idem_protocol::results::{FileBuilder, FileId};
use idem_protocol::{Lsn, UnixMs};
use idem_results::Fault;
use idem_wal::housekeeping::Task;
use idem_wal::scrub::LogRepair;

use crate::budget::IoBudget;
use crate::compaction::Compaction;
use crate::log::StoreLog;
use crate::messages::{Effect, Event, Inputs};
use crate::removal::Removal;
use crate::repair::FileRepairs;
use crate::snapshots::{Published, Snapshots, Timing};
use crate::space::{self, FreeSpace, Usage};
use crate::turn::Turn;
use crate::writing::Writing;

/// The interval of the work that visits files. It is below the caller's 100 ms, so that no call misses its tick.
const TICK_EVERY: Duration = Duration::from_millis(90);
/// The interval between two attempts of the work that a pin or an error has stopped.
const RETRY_EVERY: Duration = Duration::from_secs(10);
/// An idle primary appends a Clock record at this interval. A replica's reads and snapshots depend on the log.
const IDLE_CLOCK_MS: u64 = 60_000;
/// A full log gets a Clock record for expired files at most this often.
const EXPIRY_CLOCK_MS: u64 = 1000;
/// The interval between two Seals for a repair or for another node, and its growth per live file.
const ASKED_SEAL_EVERY: Duration = Duration::from_millis(500);
const ASKED_SEAL_DELAY_PER_FILE: Duration = Duration::from_millis(2);
/// An imported result takes space in the log and in its file.
const COPIES_PER_IMPORT: u64 = 2;

/// What a start has found on the disk.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The loaded snapshot.
    pub(crate) snapshot: Option<Published>,
    /// The highest start of any snapshot. The server skips a snapshot whose result files are missing.
    pub(crate) highest_snapshot: Option<Lsn>,
    pub(crate) end: Lsn,
    /// The dead files, with their lengths.
    pub(crate) dead: BTreeMap<FileId, u64>,
    pub(crate) faults: Vec<Fault>,
    /// From the control file.
    pub(crate) expired_until: UnixMs,
}

/// The decisions about one open log and its files.
///
/// The caller passes each event to [`Store::handle`]. It calls [`Store::advance`] after that, after new records, after the
/// log's progress, and at least every 100 ms. It then performs the effects.
#[derive(Debug, Default)]
pub struct Store {
    budget: IoBudget,
    writing: Writing,
    snapshots: Snapshots,
    removal: Removal,
    compaction: Compaction,
    repairs: FileRepairs,
    log_repair: LogRepair,
    /// Every lookup meets a damaged index until it is rebuilt, and the new one has another number.
    reported_indexes: BTreeSet<u64>,
    free: FreeSpace,
    space: Space,
    /// The same without a failed write.
    measured_space: Space,
    room_bytes: u64,
    import_limit: Lsn,
    /// The last value of [`Task::SetKeepBytes`].
    keep_bytes: Option<u64>,
    /// The node ignores `wal-keep-bytes`, to gain space.
    is_trimming_log: bool,
    /// Writes may wait for the files. An expiry between two calls can end that wait too.
    has_waiters: bool,
    stops_reading: bool,
    tick_at: Duration,
    retry_at: Duration,
    events: Vec<Event>,
    effects: VecDeque<Effect>,
}

impl Store {
    /// The store after a start. Housekeeping has begun with `wal-keep-bytes`.
    pub fn new(found: Inventory) -> Store {
        let mut store = Store {
            events: found.faults.into_iter().map(Event::Fault).collect(),
            ..Store::default()
        };
        store.repairs.expired_until = found.expired_until;
        store.snapshots.newest = found.snapshot;
        store.snapshots.counts_from = found.highest_snapshot;
        for (id, bytes) in found.dead {
            store.removal.add(id, bytes, found.end, &store.snapshots);
        }
        store
    }

    /// Queues an event for the next [`Store::advance`].
    pub fn handle(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Makes [`Store::background_work`] report a compaction until the search for one has examined every file again.
    pub fn recheck_files(&mut self) {
        self.compaction.distrust_search();
    }

    /// The next piece of work.
    pub fn next_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Handles the events, and starts the work that is due. Calls `measure` only after an event, or every 100 ms.
    pub fn advance<L: Log + AsMut<StoreLog>>(
        &mut self,
        node: &mut Node,
        log: &mut L,
        inputs: &Inputs,
        measure: impl FnOnce() -> FreeSpace,
    ) {
        let was_waiting = self.has_waiters || node.waits_for_files();
        let mut effects = take(&mut self.effects);
        let turn = &mut Turn {
            node,
            log,
            inputs,
            budget: self.budget.clone(),
            effects: &mut effects,
        };
        let is_tick = inputs.now >= self.tick_at;
        let has_news = !self.events.is_empty();
        for event in take(&mut self.events) {
            self.apply(event, turn);
        }
        if is_tick || has_news {
            self.free = measure();
            self.judge_space(turn);
            self.repairs.advance(turn);
        }
        if is_tick {
            self.tick(turn);
        }
        self.writing.release(turn);
        if self.is_seal_due(turn) {
            self.snapshots.seal(turn);
        }
        self.compaction.advance(turn);
        self.removal.remove_unlisted(self.space, &self.snapshots, turn);
        let repairs_log = self.log_repair.advance(&mut turn.log.as_mut().batch);
        let timing = if repairs_log || self.snapshot_frees_space(turn) {
            Timing::Early
        } else {
            Timing::OnSchedule
        };
        self.snapshots
            .advance(timing, self.writing.failure.as_deref(), turn);
        self.writing.advance(self.space, self.free.files, turn);
        self.request_spare(turn);
        self.limit_backlog(was_waiting, turn);
        self.stops_reading = self.must_stop_reading(turn);
        self.effects = effects;
    }

    fn snapshot_frees_space<L: AsMut<StoreLog>>(&self, turn: &mut Turn<'_, L>) -> bool {
        let frees_read_span = turn.may_stop_reading(self.space) && self.snapshots.has_new_span(turn.node);
        let frees_retained_log = self.is_trimming_log && self.snapshots.hold_log(turn);
        let frees_files = self.removal.wants_snapshot(&self.snapshots, turn);
        frees_read_span || frees_retained_log || frees_files
    }

    /// A full replica stops only while waiting frees space. It thus reads expired records span by span, and trims its log after each.
    fn must_stop_reading<L>(&self, turn: &Turn<'_, L>) -> bool {
        let awaits_snapshot = self.snapshots.has_new_span(turn.node)
            && self.writing.failure.is_none()
            && self.snapshots.retry_at.is_none();
        turn.may_stop_reading(self.space) && (awaits_snapshot || turn.awaits_expiry())
    }

    /// Limits the results that wait in memory for their files, and resumes the writes that the limit no longer stops.
    fn limit_backlog<L>(&mut self, was_waiting: bool, turn: &mut Turn<'_, L>) {
        let limit_bytes = self
            .writing
            .backlog_limit_bytes(turn.node, turn.inputs.settings.result_memory_bytes);
        turn.node.limit_backlog(limit_bytes);
        self.has_waiters = turn.node.waits_for_files();
        assert!(
            !self.has_waiters || self.writing.failure.is_none(),
            "no write waits for a file that has failed"
        );
        if was_waiting && !self.has_waiters {
            turn.emit(Effect::ResumeClients);
        }
    }

    fn is_seal_due<L>(&self, turn: &Turn<'_, L>) -> bool {
        let idle = turn.inputs.now.saturating_sub(self.snapshots.sealed_at);
        let is_asked = (self.needs_seal() || turn.inputs.peer_needs_seal) && !self.lacks_space();
        self.snapshots.span_bytes(turn) >= turn.inputs.settings.snapshot_wal_bytes
            || self.writing.is_span_too_large(idle, turn)
            || (self.compaction.is_requested && turn.span_has_items())
            || (is_asked && idle >= ASKED_SEAL_EVERY + ASKED_SEAL_DELAY_PER_FILE * turn.files())
    }

    fn tick<L: Log + AsMut<StoreLog>>(&mut self, turn: &mut Turn<'_, L>) {
        let now = turn.inputs.now;
        self.tick_at = now + TICK_EVERY;
        if turn.may_append() && self.is_clock_due(turn) {
            turn.node.append_clock(turn.inputs.time, turn.log);
        }
        if self.lacks_space() {
            self.removal.remove_listed(self.space, turn);
            turn.emit(Effect::BreakPins);
        }
        let import_bytes = self.room_bytes / COPIES_PER_IMPORT;
        self.import_limit = turn
            .node
            .appended()
            .checked_plus(import_bytes)
            .unwrap_or(Lsn::MAX);
        self.compaction.search(turn);
        if now >= self.retry_at {
            self.retry_at = now + RETRY_EVERY;
            self.retry(turn);
        }
    }

    fn is_clock_due<L: AsMut<StoreLog>>(&self, turn: &mut Turn<'_, L>) -> bool {
        let time = turn.inputs.time;
        let log_time = turn.node.log_time();
        let idle_ms = time.get().saturating_sub(log_time.get());
        let deadline = turn.node.catalog().next_deadline();
        let is_idle = needs_idle_clock(idle_ms, turn) && !turn.log.as_mut().has_spare_failed();
        // A full log refuses the Clock records of the engine. Without this one, the file would stay, and the disk would stay full.
        let ends_file =
            idle_ms >= EXPIRY_CLOCK_MS && deadline.has_expired(time) && !deadline.has_expired(log_time);
        // A cluster detects a frozen disk by a late sync, but a command that waits for a spare or for the files causes none.
        // The wait alone proves nothing: a large spare takes long on a healthy disk too.
        let is_waiting = turn.log.as_mut().waits_for_spare() || turn.node.waits_for_files();
        let probes = is_waiting
            && turn.inputs.is_awaited
            && !self.lacks_space()
            && turn.node.synced() == turn.node.appended();
        is_idle || ends_file || probes
    }

    /// Repeats the work that a pin or an error has stopped.
    fn retry<L>(&mut self, turn: &mut Turn<'_, L>) {
        self.removal.retry();
        turn.emit(Effect::CheckPins);
        self.compaction.failed.retain(|id| self.repairs.is_damaged(*id));
        // A spare that was being allocated may have made the snapshot fail. Neither a full disk nor a repair should wait a minute.
        let is_urgent = self.lacks_space() || self.log_repair.is_running();
        let fits = space::snapshot_bytes(turn.node) <= self.free.files;
        if is_urgent && fits {
            self.snapshots.retry_at = None;
        }
    }

    fn usage(&self, node: &Node, log: &StoreLog) -> Usage {
        let drafts = || node.catalog().drafts();
        let draft_bytes: u64 = drafts().map(|draft| draft.file().bytes).sum();
        let buffered_bytes: u64 = drafts().map(FileBuilder::buffered_bytes).sum();
        // The index of the open span is smaller than its buffered keys.
        let index_bytes = buffered_bytes;
        Usage {
            free: self.free,
            result_bytes: self.file_bytes(node) + draft_bytes + buffered_bytes,
            unwritten_bytes: self.writing.unwritten_bytes() + buffered_bytes + index_bytes,
            snapshot_bytes: space::snapshot_bytes(node),
            spare_bytes: space::spare_bytes(log),
            segment_bytes: log.segment_bytes(),
            is_snapshot_running: self.snapshots.is_running(),
            has_write_failed: self.writing.failure.is_some(),
            log: log.space(),
            before: self.space,
        }
    }

    fn judge_space<L: AsMut<StoreLog>>(&mut self, turn: &mut Turn<'_, L>) {
        let usage = self.usage(turn.node, turn.log.as_mut());
        self.room_bytes = usage.room_bytes();
        self.space = usage.space();
        self.measured_space = usage.measured_space();
        turn.node.set_space(self.space);
        if usage.before < Space::Short && !usage.files_fit() {
            let needed = usage.needed_bytes();
            turn.emit(Effect::Failure(format!(
                "disk space is short: the log, the result files and the snapshots need {needed} free bytes; this node takes no new \
                 operations until records expire or space is freed"
            )));
        } else if usage.before == Space::Short && self.space < Space::Short {
            turn.emit(Effect::Info("disk space is available again".to_owned()));
        }
        self.trim_log(&usage, turn);
    }

    /// The retained log repeats the results. It yields to clients, and to a compaction, which frees space.
    fn trim_log<L>(&mut self, usage: &Usage, turn: &mut Turn<'_, L>) {
        let trims_from = if self.compaction.is_running() {
            Space::Tight
        } else {
            Space::NoSpare
        };
        // Trimming that began with results continues after the last one has expired.
        let concerns_results = usage.result_bytes > 0 || self.is_trimming_log;
        // More space does not help a write that has failed for another reason.
        let is_other_failure = usage.has_write_failed && usage.files_fit();
        self.is_trimming_log = self.space >= trims_from && concerns_results && !is_other_failure;
        if self.is_trimming_log && usage.snapshot_bytes <= self.free.files {
            self.snapshots.ask_to_trim(usage.snapshot_bytes);
        } else {
            self.snapshots.stop_trimming();
        }
        let configured = turn.inputs.settings.wal_keep_bytes;
        let bytes = if self.is_trimming_log { 0 } else { configured };
        let bytes_before = self.keep_bytes.unwrap_or(configured);
        self.keep_bytes = Some(bytes);
        if bytes != bytes_before {
            let tasks = [
                Task::SetKeepBytes { bytes },
                Task::Retain {
                    end: turn.node.synced(),
                },
            ];
            turn.effects.extend(tasks.map(Effect::Housekeep));
        }
    }

    fn request_spare<L: AsMut<StoreLog>>(&self, turn: &mut Turn<'_, L>) {
        let log = turn.log.as_mut();
        let now = turn.inputs.now;
        let ahead = log.wants_spare().filter(|_| !turn.inputs.is_log_unused);
        let Some(bytes) = log.spares.next_spare(ahead, now) else {
            return;
        };
        // Each failed attempt would fill the disk with zeros again.
        if log.spares.has_failed() && self.free.log < bytes {
            log.spares.failed(bytes, now);
            turn.emit(Effect::ResumeClients);
        } else {
            turn.emit(Effect::Housekeep(Task::MakeSpare { bytes }));
        }
    }
}

/// Whether a primary whose newest record is `idle_ms` old must log the time.
fn needs_idle_clock<L>(idle_ms: u64, turn: &Turn<'_, L>) -> bool {
    let max_downtime = turn.inputs.settings.max_downtime;
    let is_checked_at_start = !max_downtime.is_zero() && turn.node.keyspace().idem_records() > 0;
    if is_checked_at_start && clock::must_log_time(Duration::from_millis(idle_ms), max_downtime) {
        return true;
    }
    idle_ms >= IDLE_CLOCK_MS
        && (is_checked_at_start || turn.inputs.has_replicas || !turn.node.catalog().is_empty())
}
