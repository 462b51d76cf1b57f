//! The handlers of the core's events.
//!
//! Connections borrow the core and run their commands directly. All other changes go through [`Serving::handle`], which
//! never waits.

use std::time::Instant;

use idem_cluster::role::{Event as RoleEvent, LinkId, Overview};
use idem_engine::Node;
use idem_engine::snapshot::{Conditions, Due};
use idem_protocol::lsn::Lsn;
use idem_raft::Event as RaftEvent;
use idem_replica::LinkEvent;
use idem_wal::housekeeping::{Task, TaskEvent};
use idem_wal::storage::Storage;
use idem_wal::thread::WalEvent;

use super::backend::Backend;
use super::events::Event;
use super::log::ServerLog;
use super::shards;
use super::state::State;
use super::timers::Timers;
use crate::clients::{ClientLine, Wait};
use crate::replication::Report;

/// A replica takes a snapshot only after its log has grown. An idle primary appends a Clock record at this interval, so
/// that the replica can free its disk.
const IDLE_CLOCK_MS: u64 = 60_000;
/// The same while a node needs a new segment and new snapshots to replace a damaged file.
const REPAIR_CLOCK_MS: u64 = 500;

/// The reason why a run ends without a signal or SHUTDOWN.
#[derive(Clone, Debug)]
pub(crate) enum Ending {
    /// The server loads a new copy, or truncates its log at this lsn.
    Restart { truncate_at: Option<Lsn> },
    /// The node cannot form or join its cluster, for this reason.
    Refused(String),
}

/// A core whose log is open, borrowed for one event.
pub(crate) struct Serving<'a> {
    pub(super) node: &'a mut Node,
    pub(super) log: &'a mut ServerLog,
    pub(super) state: &'a mut State,
    pub(super) backend: &'a mut Backend,
    pub(super) timers: &'a mut Timers,
    pub(super) ending: &'a mut Option<Ending>,
}

impl Serving<'_> {
    pub(super) fn handle(&mut self, event: Event, now: Instant) {
        match event {
            Event::Wal(event) => self.wal_event(event, now),
            Event::Task(event) => self.task_event(event, now),
            Event::Spilled(report) => self.spilled(report, now),
            Event::Scrubbed(report) => self.scrubbed(report, now),
            Event::SentDamage(id, offset) => self.note_sent_damage(id, offset),
            Event::Link(link, report) => self.link_event(link, report),
            Event::Peer(event) => self.peer_event(event),
            Event::Hint(report) => {
                if let Some(sharding) = &mut self.state.sharding {
                    sharding.shard.note_link(&report.0, report.1);
                }
            }
            Event::Raft(RaftEvent::Topology(topology)) => {
                self.drive(RoleEvent::Topology(topology));
                if let Some(sharding) = &mut self.state.sharding {
                    sharding.note_nodes(&self.state.role);
                }
            }
            Event::Raft(RaftEvent::Status(node, status)) => self.drive(RoleEvent::Status(node, status)),
            Event::Raft(RaftEvent::Gone(node)) => self.drive(RoleEvent::Gone(node)),
            Event::Raft(RaftEvent::Conflict(text)) => self.drive(RoleEvent::Conflict(text)),
            Event::Raft(RaftEvent::Refused(reason)) => {
                // After a restart, Raft reports the refusal to the next run again.
                self.ending.get_or_insert(Ending::Refused(reason));
            }
            Event::VotersChanged(number, result) => self.drive(RoleEvent::VotersChanged(number, result)),
            Event::LogSize { segments, bytes } => self.state.stats.set_log_size(segments, bytes),
            // The core loop handles these two itself.
            Event::Work | Event::Signal => {}
            Event::Timer => self.timer(now),
        }
        self.start_due_work(now);
    }

    fn wal_event(&mut self, event: WalEvent, now: Instant) {
        let (state, commit) = (&mut *self.state, &mut self.backend.commit);
        match event {
            WalEvent::Progress {
                written,
                synced,
                buffer,
                sync_usec,
                records,
            } => {
                if let Some(usec) = sync_usec {
                    state.stats.count_sync(usec);
                }
                if let Some(buffer) = buffer {
                    state.stats.count_group(u64::from(records));
                    commit.returned(Some(buffer), now);
                }
                self.progress(written, synced);
            }
            WalEvent::Sealed { synced } => {
                commit.returned(None, now);
                self.progress(self.node.written(), synced.max(self.node.synced()));
            }
            WalEvent::Stalled { reason } => {
                tracing::error!(
                    "the log cannot be written: {reason}; retrying, and writes get MISCONF meanwhile"
                );
                self.log.space.set_stalled(true);
                state.clients.waits.wake(Wait::LogSpace);
            }
            WalEvent::Resumed => {
                tracing::info!("the log can be written again");
                self.log.space.set_stalled(false);
                state.clients.waits.wake(Wait::LogSpace);
            }
            WalEvent::Closed(result) => commit.closed(result),
        }
    }

    fn progress(&mut self, written: Lsn, synced: Lsn) {
        let now = self.state.clock.now();
        self.node.progress(written, synced);
        self.state.clients.barrier_moved(self.node.barrier(now));
        // WAITAOF also waits for the local sync.
        self.state.clients.waits.wake(Wait::Replicas);
        self.state.snapshots.note_progress();
    }

    fn task_event(&mut self, event: TaskEvent, now: Instant) {
        let (state, backend, log) = (&mut *self.state, &mut *self.backend, &mut *self.log);
        match event {
            TaskEvent::SpareReady(spare) => {
                let had_failed = log.space.has_failed();
                log.space.ready(spare.bytes);
                // A small spare does not clear the failure of a larger one.
                if had_failed && !log.space.has_failed() {
                    tracing::info!(
                        "log space is available again: a spare segment of {} bytes is ready",
                        spare.bytes
                    );
                }
                log.batch.spare_ready(spare);
                while let Some(superseded) = log.batch.take_superseded_spare() {
                    backend.housekeeping.send(Task::RemoveSpare(superseded));
                }
                backend.is_size_outdated = true;
                state.clients.waits.wake(Wait::LogSpace);
                self.check_space(now);
            }
            TaskEvent::SpareFailed { bytes, reason } => {
                if log.space.failed(bytes, now) {
                    tracing::error!(
                        "cannot allocate log space ({bytes} bytes): {reason}; writes that need it get MISCONF until \
                         disk space is freed"
                    );
                }
                state.clients.waits.wake(Wait::LogSpace);
            }
            TaskEvent::SnapshotPublished {
                start,
                removed_segments,
            } => {
                state.client_log.write(ClientLine::Snapshot, now, || {
                    tracing::info!(start = start.get(), removed_segments, "snapshot published");
                });
                state.snapshots.published(start, Ok(()));
                state.scrubber.repair.published(start);
                backend.is_size_outdated = true;
            }
            TaskEvent::SnapshotFailed { start, reason } => state.snapshots.published(start, Err(reason)),
            TaskEvent::SegmentsRemoved => backend.is_size_outdated = true,
            TaskEvent::MovedAside(file) => {
                tracing::info!("the damaged file {file} is no longer part of the log");
                state.scrubber.repair.moved_aside(file);
            }
            TaskEvent::ResultsRemoved(ids) => self.results_removed(&ids, now),
            TaskEvent::Failed { what } => state
                .client_log
                .write(ClientLine::SnapshotFailed, now, || tracing::error!("{what}")),
        }
    }

    fn link_event(&mut self, link: LinkId, report: Report) {
        if let Some(event) = self.backend.links.receive(link, report) {
            if let LinkEvent::BackedUp(at) = event {
                self.state.backed_up_at = self.state.backed_up_at.max(Some(at));
                return;
            }
            if let LinkEvent::Joined {
                is_copying, had_log, ..
            } = event
            {
                self.state.stats.count_replica(is_copying, had_log);
            }
            if self.backend.links.is_incoming(link) {
                self.check_sent_files(&event);
            }
            self.drive(RoleEvent::Link(link, event));
        }
    }

    fn timer(&mut self, now: Instant) {
        let (role, time) = (&self.state.role, self.state.clock.now());
        if self.timers.is_tick_due(now) {
            let mut has_more = false;
            let is_waiting =
                self.log.space.is_waited_for() || self.node.spiller().is_behind(self.node.keyspace());
            self.state.stats.note_space_wait(is_waiting, now);
            // The tick can append a Clock record.
            if !role.is_paused() {
                // A cluster detects a frozen disk by a late sync, but a command that waits for a spare causes no sync.
                // Neither does a command that waits for a spill.
                // The wait alone proves nothing: a large spare takes long on a healthy disk too.
                if role.is_cluster_node() && is_waiting && !self.log.is_disk_full() {
                    self.node.probe_disk(time, self.log);
                }
                self.node.set_has_replicas(role.has_incoming_links());
                has_more = self.node.tick(time, self.log);
                let idle_ms = time.get().saturating_sub(self.node.log_time().get());
                let is_due = (idle_ms >= IDLE_CLOCK_MS && role.has_incoming_links())
                    || (idle_ms >= REPAIR_CLOCK_MS
                        && (self.needs_record() || role.cluster().is_some_and(Overview::peer_needs_record)));
                if is_due && !self.log.is_disk_full() {
                    self.node.append_clock(time, self.log);
                }
            }
            self.state.log_expired_pending(self.node, now);
            self.state.stats.set_write_wait(self.backend.commit.busy_for());
            self.tick_results(now);
            self.tick_scrubber(now);
            if let Some(sharding) = &mut self.state.sharding {
                sharding.measure_room(self.node, self.state.config.options());
            }
            self.timers.ticked(now, has_more);
            self.state.stats.sample(now, self.node.counters().commands);
        }
        self.timers.role_ticked(now);
        // Under `everysec`, the barrier also depends on the time.
        self.state.clients.barrier_moved(self.node.barrier(time));
    }

    /// Starts the work that any event can make due: replication, moves, spills, spare segments, seals and snapshots.
    fn start_due_work(&mut self, now: Instant) {
        if self.state.role.needs_ticks() {
            self.tick_role();
        }
        self.advance_shard();
        self.start_result_work();
        let (state, backend, log) = (&mut *self.state, &mut *self.backend, &mut *self.log);
        // A witness never writes a record, and a first copy replaces an empty log.
        let is_unused = state.role.is_cluster_node() && log.batch.history().is_empty();
        let ahead = log.wants_spare().filter(|_| !is_unused);
        if let Some(bytes) = log.space.next_spare(ahead, now) {
            // After a failure, check the free space first. Each failed attempt would fill the disk with zeros again.
            if log.space.has_failed() && backend.storage.available_bytes().is_ok_and(|left| left < bytes) {
                log.space.failed(bytes, now);
                state.clients.waits.wake(Wait::LogSpace);
            } else {
                backend.housekeeping.send(Task::MakeSpare { bytes });
            }
        }
        backend
            .housekeeping
            .set_urgent(log.space.is_waited_for() || log.batch.needs_spare_soon());
        state.stats.set_log_stalled(log.is_failing());
        backend.commit.seal_if_due(log, self.node.synced(), now);
        let conditions = Conditions {
            appended: self.node.appended(),
            every_bytes: state.config.options().snapshot_wal_bytes,
            held_bytes: backend.results.held_bytes(),
            spilled_since_snapshot: self.node.spiller().files().spilled_since_snapshot(),
            is_list_outdated: self.node.spiller().files().is_list_outdated(),
            is_repairing: state.scrubber.repair.advance(&mut log.batch),
            shortage: backend.results.shortage,
        };
        if self.timers.is_ticking()
            && state.snapshots.start_if_due(conditions, now) == Due::AfterAppend
            && !state.role.is_paused()
        {
            self.node.append_clock(state.clock.now(), log);
        }
    }

    pub(super) fn advance_shard(&mut self) {
        let state = &mut *self.state;
        if let Some(sharding) = &mut state.sharding {
            sharding.advance(shards::Context {
                node: self.node,
                log: self.log,
                clients: &mut state.clients,
                role: &state.role,
                clock: &state.clock,
                timers: self.timers,
                log_id: state.stats.identity().cluster,
            });
        } else if !state.config.options().cluster_enabled && self.node.keyspace().ownership().is_some() {
            // A replica gets the record from its primary. After a promotion, it would serve every slot.
            self.ending
                .get_or_insert(Ending::Refused(shards::NEEDS_OPTION.to_owned()));
        }
    }

    /// Submits the waiting groups and wakes the clients that wait for the log.
    pub(super) fn submit(&mut self) {
        if self.backend.commit.submit(self.log, Instant::now()) {
            self.state.clients.waits.wake(Wait::LogSpace);
        }
    }

    /// Whether the log is synced up to `end`. Otherwise requests the sync, which `everysec` would delay.
    pub(crate) fn sync_to(&self, end: Lsn) -> bool {
        if self.node.synced() < end && self.node.written() >= end {
            self.backend.commit.sync();
        }
        self.node.synced() >= end
    }

    /// Closes the links. Closes the log once every group is written, and returns the result once the log is closed.
    pub(crate) fn close_log(&mut self) -> Option<Result<(), String>> {
        self.drive(RoleEvent::CloseLinks);
        if self.backend.commit.is_free() && !self.log.has_group() {
            self.backend.housekeeping.send(Task::Stop);
            self.backend.commit.shut_down();
        }
        self.backend.commit.outcome().cloned()
    }
}
