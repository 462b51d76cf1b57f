//! The handlers of the core's events.
//!
//! Connections borrow the core and run their commands directly. All other changes go through [`Serving::handle`], which
//! never waits.

use idem_store::Event as StoreEvent;
use std::time::Instant;

use idem_cluster::role::{Event as RoleEvent, LinkId};
use idem_engine::Node;
use idem_protocol::lsn::Lsn;
use idem_raft::Event as RaftEvent;
use idem_replica::LinkEvent;
use idem_wal::housekeeping::{Task, TaskEvent};
use idem_wal::thread::WalEvent;

use super::backend::Backend;
use super::events::Event;
use super::shards;
use super::state::State;
use super::timers::Timers;
use crate::clients::{ClientLine, Wait};
use crate::replication::{Confirmation, Report};
use idem_store::StoreLog;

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
    pub(super) log: &'a mut StoreLog,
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
            Event::FloorStored(result) => self.drive(RoleEvent::FloorStored(result)),
            Event::Worked(report, index) => {
                self.state.index = Some(index);
                self.state.store.handle(StoreEvent::Worked(report));
            }
            Event::Scrubbed(report) => self.scrubbed(report, now),
            Event::Store(event) => {
                if let StoreEvent::Repaired(_, Ok(_), _) = event {
                    self.state.stats.result_reads.count_repair();
                }
                self.state.store.handle(event);
            }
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
            Event::LogSize(size) => {
                self.backend.is_measuring = false;
                if let Some((segments, bytes)) = size {
                    self.state.stats.set_log_size(segments, bytes);
                }
            }
            // The core loop handles these two itself.
            Event::Work | Event::Signal => {}
            Event::Timer => self.timer(now),
        }
        self.start_due_work(now);
    }

    fn wal_event(&mut self, event: WalEvent, now: Instant) {
        let state = &mut *self.state;
        let commit = &mut self.backend.commit;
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
            WalEvent::ProofWritten { synced } => {
                commit.returned(None, now);
                self.progress(self.node.written(), synced.max(self.node.synced()));
            }
            WalEvent::WriteFailed { reason } => {
                tracing::error!(
                    "the log cannot be written: {reason}; retrying, and writes get MISCONF meanwhile"
                );
                state.store.handle(StoreEvent::LogFailing(true));
            }
            WalEvent::Resumed => {
                tracing::info!("the log can be written again");
                state.store.handle(StoreEvent::LogFailing(false));
            }
            WalEvent::Closed(result) => commit.closed(result),
        }
    }

    fn progress(&mut self, written: Lsn, synced: Lsn) {
        self.node.progress(written, synced);
        self.state.clients.barrier_moved(self.node.barrier());
    }

    fn task_event(&mut self, event: TaskEvent, now: Instant) {
        if let TaskEvent::SnapshotPublished {
            start,
            removed_segments,
        } = event
        {
            self.state.client_log.write(ClientLine::Snapshot, now, || {
                tracing::info!(start = start.get(), removed_segments, "snapshot published");
            });
        }
        self.backend.is_size_outdated |= !matches!(event, TaskEvent::ResultsRemoved(_));
        self.state.store.handle(StoreEvent::Housekeeping(event));
    }

    fn read_links(&mut self) {
        for (index, (link, report)) in self.backend.links.read().into_iter().enumerate() {
            // Acks and records share one tick. A heartbeat or the link's end needs the earlier records applied.
            if index > 0
                && !matches!(
                    report,
                    Report::Records(_) | Report::Event(LinkEvent::Acknowledged(_))
                )
            {
                self.tick_role();
            }
            self.link_event(link, report);
        }
    }

    fn link_event(&mut self, link: LinkId, report: Report) {
        if let Some(event) = self.backend.links.receive(link, report) {
            if let LinkEvent::BackedUp(node, at) = event {
                let is_open = |link| self.backend.links.is_incoming(link);
                self.state
                    .backups
                    .confirm(Confirmation { node, link, at }, is_open);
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
        let role = &self.state.role;
        let time = self.state.clock.now();
        if self.timers.is_tick_due(now) {
            let mut has_more = false;
            let is_waiting = self.log.waits_for_spare() || self.node.waits_for_files();
            self.state.stats.note_space_wait(is_waiting, now);
            // The tick can append a Clock record, and a switch of the roles needs a log that stands still.
            if !role.is_paused() && self.state.pause.left_ms(time) == 0 {
                self.node.set_has_replicas(role.has_incoming_links());
                has_more = self.node.tick(time, self.log);
            }
            let limit = self.state.memory_limit(self.node);
            if limit != self.node.memory_limit() {
                self.node.limit_memory(limit);
            }
            self.state.log_expired_pending(self.node, now);
            self.state.stats.set_write_wait(self.backend.commit.busy_for());

            // `start_due_work` ticks every other role after this event.
            if !self.state.role.needs_ticks(self.state.clock.offset_ms()) {
                self.tick_role();
            }
            self.tick_scrubber(now);
            self.timers.ticked(now, has_more);
            self.state.stats.sample(now, self.node.counters().commands);
        }
        self.timers.role_ticked(now);
    }

    /// Starts the work that any event can make due: replication, moves, the store and proof frames.
    fn start_due_work(&mut self, now: Instant) {
        // A reply that follows a step of the wall clock must not leave before the new offset is stored.
        self.state.clock.update_offset();
        if self.state.role.needs_ticks(self.state.clock.offset_ms()) {
            self.read_links();
            self.tick_role();
        }
        self.state.store_boot_mark();
        self.advance_shard();
        self.advance_store();
        let backend = &mut *self.backend;
        let log = &mut *self.log;
        backend.housekeeping.set_urgent(
            log.waits_for_spare() || log.batch.needs_spare_soon() || self.state.store.lacks_space(),
        );
        self.state.stats.set_disk_error(log.has_disk_error());
        self.state
            .stats
            .set_past(log.batch.history(), log.batch.ancestors());
        backend.commit.write_proof_if_due(log, self.node.synced(), now);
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
        } else if !state.config.options().shard && self.node.keyspace().ownership().is_some() {
            // A replica gets the record from its primary. After a promotion, it would serve every slot.
            self.ending
                .get_or_insert(Ending::Refused(shards::NEEDS_OPTION.to_owned()));
        }
    }

    /// Submits the waiting groups and wakes the clients that wait for the log.
    pub(super) fn submit(&mut self) {
        let links = &mut self.backend.links;
        let role = &self.state.role;
        let leads = role.is_cluster_node() && !self.node.is_replica();
        let has_links = leads || (role.has_incoming_links() && !self.node.is_replica());
        // A cluster's members have the longer way, so they get a group before the local disk does.
        let send = |group: &mut _| {
            if has_links {
                links.send_group(group, self.node.written(), self.state.clock.now());
            }
        };
        if self.backend.commit.submit(self.log, Instant::now(), send) {
            self.state.clients.waits.wake(Wait::LogSpace);
            if leads {
                self.tick_role();
            }
        }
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
