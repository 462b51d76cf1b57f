//! The real [`Store`], and the threads that perform its effects.
//!
//! Each thread takes its steps after random delays. Its report is a step of its own, so commands and faults fall in between.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

use idem_engine::snapshot::SnapshotCursor;
use idem_engine::{Log, Node};
use idem_protocol::Lsn;
use idem_protocol::results::FileId;
use idem_protocol::results::{Answer, Budget, ListedFile, Read};
use idem_protocol::snapshot::SnapshotTrailer;
use idem_results::{Reader, Results};
use idem_store::{Effect, Event, Inputs, Inventory, Job, Space, Store, disk};
use idem_wal::WriteError;
use idem_wal::housekeeping::{Housekeeper, HousekeepingParams, Task, TaskEvent};
use idem_wal::results::BadCopies;
use idem_wal::scrub::DataFile;
use idem_wal::snapshot::SnapshotWriter;
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimStorage;

use super::files;
use super::log::{DiskResult, SimLog, read_file};
use crate::sim::env::{Actor, Env};

/// A snapshot takes several steps, so that it is fuzzy.
const SNAPSHOT_CHUNK_BYTES: usize = 1500;

pub(in crate::sim) const UNLIMITED: Budget = Budget::UNLIMITED;

pub(in crate::sim) type Index = Arc<Reader<SimStorage>>;

enum WorkerStep {
    Work(Job),
    /// The oldest task, and the oldest of their events.
    Housekeep,
    ReportHousekeeping,
    BeginSnapshot(Lsn, SnapshotCursor),
    Encode(Lsn, SnapshotCursor, Box<SnapshotWriter<SimStorage>>),
    Read(Index, Read),
    Repair(ListedFile, BadCopies),
    Report(Event),
}

pub(in crate::sim) struct Workers {
    pub(in crate::sim) store: Store,
    /// The index of the last report.
    pub(in crate::sim) index: Index,
    /// A step may have added result files since the invariants have looked.
    pub(in crate::sim) has_written: bool,
    /// A command got `Retry::Later`, and no effect has resumed it.
    pub(in crate::sim) blocks_clients: bool,
    machine: usize,
    results: Results<SimStorage>,
    housekeeper: Housekeeper<SimStorage>,
    tasks: VecDeque<Task>,
    task_events: VecDeque<TaskEvent>,
    /// With their due times.
    steps: Vec<(u64, WorkerStep)>,
}

impl Workers {
    pub(super) fn new(
        env: &Env<'_>,
        machine: usize,
        log: &SimLog,
        results: Results<SimStorage>,
        found: Inventory,
    ) -> Workers {
        let params = HousekeepingParams {
            keep_bytes: env.mix.store.settings[machine].wal_keep_bytes,
            first_spare: log.tail.batch.next_spare_number(),
            ..HousekeepingParams::default()
        };
        Workers {
            store: Store::new(found),
            index: results.reader(),
            has_written: true,
            blocks_clients: false,
            machine,
            results,
            housekeeper: Housekeeper::new(log.storage.clone(), log.control.clone(), params),
            tasks: VecDeque::new(),
            task_events: VecDeque::new(),
            steps: Vec::new(),
        }
    }

    /// Lets the store decide, and schedules its effects.
    pub(in crate::sim) fn advance(
        &mut self,
        env: &mut Env<'_>,
        node: &mut Node,
        log: &mut SimLog,
        inputs: &Inputs,
    ) {
        let (storage, before, machine) = (log.storage.clone(), self.store.space(), self.machine);
        self.store.advance(node, log, inputs, || disk::measure(&storage));
        if self.store.space() != before {
            env.coverage.ended_shortages += u64::from(before == Space::Short);
            let free = disk::measure(&storage).files;
            env.note(format_args!(
                "store {machine} has {free} free bytes: {:?}",
                self.store.space()
            ));
        }
        while let Some(effect) = self.store.next_effect() {
            match effect {
                Effect::Work(job) => self.schedule(env, WorkerStep::Work(job)),
                Effect::Housekeep(task) => {
                    self.tasks.push_back(task);
                    self.schedule(env, WorkerStep::Housekeep);
                }
                Effect::WriteSnapshot(start, cursor) => {
                    self.schedule(env, WorkerStep::BeginSnapshot(start, cursor))
                }
                Effect::Read(read) => self.schedule(env, WorkerStep::Read(self.index.clone(), read)),
                Effect::Repair(file, bad) => self.schedule(env, WorkerStep::Repair(file, bad)),
                Effect::ResumeClients => self.blocks_clients = false,
                // The log syncs every group, and no copy has a pin.
                Effect::CheckPins | Effect::BreakPins => {}
                Effect::SnapshotEnded(result) => {
                    env.note(format_args!("store {machine} ends a snapshot: {result:?}"))
                }
                Effect::Info(text) | Effect::Failure(text) => {
                    env.note(format_args!("store {machine} logs: {text}"))
                }
                Effect::Damage(text) => {
                    env.coverage.damaged_indexes += u64::from(text.starts_with("index/"));
                    env.note_doubt(format!("store {machine} logs: {text}"));
                }
            }
        }
    }

    /// The time at which a step that begins now is done. A few steps are so slow that many others overtake them.
    pub(super) fn delay(&self, env: &mut Env<'_>) -> u64 {
        let is_slow = env.rng.chance(env.mix.noise.slow_step_percent);
        let longest = if is_slow {
            600
        } else {
            env.mix.sync_ms[self.machine]
        };
        // Wake-ups are expensive, so the steps of a slow disk wait for the machine's next one.
        if longest > 2 {
            env.now + env.rng.below(longest)
        } else {
            env.wake_in(Actor::Machine(self.machine), 0, longest)
        }
    }

    fn schedule(&mut self, env: &mut Env<'_>, step: WorkerStep) {
        self.steps.push((self.delay(env), step));
    }

    /// One step of the wal thread. A write and its sync are separate, so a primary sends records that it can still lose.
    pub(in crate::sim) fn step_log(&mut self, node: &mut Node, log: &mut SimLog) -> DiskResult {
        if log.writer.is_dirty() {
            log.writer.sync()?;
        } else if !log.submitted.is_empty() {
            // A segment without records grows with its first group, and a full disk can make that fail.
            let is_failing = match log.write_submitted() {
                Err(WriteError::Fatal(error)) => return Err(error.into()),
                written => written.is_err(),
            };
            if is_failing == log.can_write() {
                self.store.handle(Event::LogFailing(is_failing));
            }
            self.blocks_clients = false;
        }
        node.progress(log.writer.written(), log.writer.synced());
        Ok(())
    }

    /// Takes the due steps. The caller then advances the store.
    pub(in crate::sim) fn step(&mut self, env: &mut Env<'_>, node: &Node, log: &SimLog) -> DiskResult {
        while let Some(due) = self.steps.iter().position(|(at, _)| *at <= env.now) {
            let (_, step) = self.steps.remove(due);
            if let Some(next) = self.take(env, step, node, log)? {
                self.schedule(env, next);
            }
        }
        Ok(())
    }

    /// Returns the step that follows.
    fn take(
        &mut self,
        env: &mut Env<'_>,
        step: WorkerStep,
        node: &Node,
        log: &SimLog,
    ) -> DiskResult<Option<WorkerStep>> {
        let failed = |reason| WorkerStep::Report(Event::SnapshotWritten(Err(reason)));
        Ok(Some(match step {
            WorkerStep::Work(job) => {
                self.has_written = true;
                WorkerStep::Report(Event::Worked(disk::perform(&mut self.results, job)?))
            }
            WorkerStep::Housekeep => return self.housekeep(env).map(|()| None),
            WorkerStep::ReportHousekeeping => {
                let event = self.task_events.pop_front().expect("each event has one step");
                self.store.handle(Event::Housekeeping(event));
                return Ok(None);
            }
            WorkerStep::BeginSnapshot(start, cursor) => {
                match SnapshotWriter::begin(log.storage.clone(), log.control.read().cluster, start) {
                    Ok(writer) => WorkerStep::Encode(start, cursor, Box::new(writer)),
                    Err(error) => failed(error.to_string()),
                }
            }
            WorkerStep::Encode(start, cursor, writer) => encode(env, start, cursor, writer, node, log)
                .unwrap_or_else(|error| failed(error.to_string())),
            WorkerStep::Read(index, read) => {
                env.coverage.compaction_reads += 1;
                WorkerStep::Report(Event::Read(read_reporting(
                    &mut self.store,
                    &index,
                    &read,
                    &mut { UNLIMITED },
                )))
            }
            WorkerStep::Repair(file, mut bad) => {
                let repaired = files::repair(env, self.machine, &log.storage, &file, &mut bad);
                WorkerStep::Report(Event::Repaired(
                    file.id,
                    repaired.map_err(|error| error.to_string()),
                    bad,
                ))
            }
            WorkerStep::Report(event) => {
                if let Event::Worked(_) = event {
                    self.index = self.results.reader();
                }
                self.store.handle(event);
                return Ok(None);
            }
        }))
    }

    fn housekeep(&mut self, env: &mut Env<'_>) -> DiskResult {
        let (task, events) = (
            self.tasks.pop_front().expect("each task has one step"),
            RefCell::new(Vec::new()),
        );
        env.coverage.discards += u64::from(matches!(task, Task::DiscardResults(_)));
        self.housekeeper
            .handle(task, &|event| events.borrow_mut().push(event))?;
        for event in events.into_inner() {
            match &event {
                TaskEvent::SnapshotPublished { removed_segments, .. } => {
                    env.coverage.removed_segments += *removed_segments as u64
                }
                TaskEvent::ResultsRemoved(ids) => env.coverage.removed_result_files += ids.len() as u64,
                _ => {}
            }
            self.task_events.push_back(event);
            self.schedule(env, WorkerStep::ReportHousekeeping);
        }
        Ok(())
    }

    /// Runs every 100 ms. An operator may send BGSAVE or COMPACT, and the scrubber may run a pass.
    pub(in crate::sim) fn operate(&mut self, env: &mut Env<'_>, node: &Node, log: &SimLog) {
        for event in [Event::Save, Event::Compact] {
            if env.rng.below(1000) < env.mix.noise.saves_per_mille && node.appended() > Lsn::ZERO {
                self.store.handle(event);
            }
        }
        if env.rng.chance(if env.has_damage { 4 } else { 1 }) {
            self.store.handle(Event::Scrub);
            for file in node
                .catalog()
                .listed()
                .filter(|file| file.id.seal <= node.catalog().indexed())
            {
                if let Err(error) = files::check(&log.storage, &file) {
                    self.report_damage(file.id, error.to_string());
                }
            }
        }
    }

    pub(super) fn report_damage(&mut self, id: FileId, reason: String) {
        self.store.handle(Event::Damaged(DataFile::Results(id), reason));
    }
}

/// Reads, and tells the store about the faults.
pub(in crate::sim) fn read_reporting(
    store: &mut Store,
    index: &Index,
    read: &Read,
    budget: &mut Budget,
) -> Answer {
    let mut faults = Vec::new();
    let answer = index.read(read, budget, &mut faults);
    faults
        .into_iter()
        .for_each(|fault| store.handle(Event::Fault(fault)));
    answer
}

fn encode(
    env: &mut Env<'_>,
    start: Lsn,
    mut cursor: SnapshotCursor,
    mut writer: Box<SnapshotWriter<SimStorage>>,
    node: &Node,
    log: &SimLog,
) -> DiskResult<WorkerStep> {
    let (end_lsn, log_time, mut items) = (node.appended(), node.log_time(), Vec::new());
    let is_done = cursor.step(
        node.keyspace(),
        end_lsn,
        log_time,
        SNAPSHOT_CHUNK_BYTES,
        &mut items,
    );
    writer.items(&items)?;
    if !is_done {
        return Ok(WorkerStep::Encode(start, cursor, writer));
    }
    let batch = &log.tail.batch;
    let trailer = SnapshotTrailer {
        end_lsn,
        epoch: batch.epoch(),
        end_crc: batch.last_record_crc(),
        log_time,
        history: batch.history().to_vec(),
        databases: cursor.counts().to_vec(),
    };
    let finished = writer.finish(&trailer)?;
    let file = read_file(&log.storage, Dir::Snap, &finished.temporary)?;
    env.replaced_logs.insert(file, log.prefix(start).to_vec());
    Ok(WorkerStep::Report(Event::SnapshotWritten(Ok(finished))))
}
