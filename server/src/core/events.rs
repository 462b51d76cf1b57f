//! The events that wake the core, and their handlers.
//!
//! Connections borrow the core and run their commands directly. All other changes go through [`Core::handle`], which
//! never waits.

use std::time::{Duration, Instant};

use idem_protocol::lsn::Lsn;
use idem_wal::housekeeping::{Task, TaskEvent};
use idem_wal::storage::Storage;
use idem_wal::thread::WalEvent;

use super::Core;
use crate::clients::DeferredResult;
use crate::os::clock::{boot_time, wall_time};
use crate::os::logging::ClientLine;
use crate::replication::LinkEvent;

/// The interval between node ticks.
pub(super) const TICK_EVERY: Duration = Duration::from_millis(100);

/// The interval between checks of client timeouts and the wall clock.
pub(super) const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// Every event that can wake the core.
#[derive(Debug)]
pub enum Event {
    /// The wal thread wrote, synced, sealed, stalled, resumed or closed.
    Wal(WalEvent),
    /// The housekeeping thread made a spare, published a snapshot, or failed to.
    Task(TaskEvent),
    /// The thread of the replication link with this number has a report.
    Link(u64, LinkEvent),
    /// The Raft thread has a new register, or the status of another node.
    Raft(idem_cluster::Event),
    /// The Raft thread has finished the NODES command with this number.
    VotersChanged(u64, DeferredResult),
    /// A background thread measured the log directory.
    LogSize {
        /// The number of segment files.
        segments: u64,
        /// The total size of all log files.
        bytes: u64,
    },
    /// A session has opened a group, asked for a snapshot, or waits for the log.
    Work,
    /// [`Core::next_deadline`] was reached.
    Timer,
    /// SIGTERM or SIGINT.
    Signal,
}

impl Core {
    /// Handles one event. The caller then checks [`Core::can_submit`] and
    /// [`Snapshots::take_request`](crate::snapshot::Snapshots::take_request).
    pub fn handle(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Wal(event) => self.wal_event(event),
            Event::Task(event) => self.task_event(event, now),
            Event::Link(link, event) => self.link_event(link, event, now),
            Event::Raft(event) => self.raft_event(event),
            Event::VotersChanged(number, result) => self.finish_change(number, result),
            Event::LogSize { segments, bytes } => self.stats.set_log_size(segments, bytes),
            // The core loop handles these two itself.
            Event::Work | Event::Signal => {}
            Event::Timer => self.timer(now),
        }
        self.start_due_work(now);
    }

    fn wal_event(&mut self, event: WalEvent) {
        match event {
            WalEvent::Progress {
                written,
                synced,
                buffer,
                sync_usec,
                records,
            } => {
                if let Some(usec) = sync_usec {
                    self.stats.count_sync(usec);
                    self.state.monitoring.record_sync(usec, self.clock.now());
                }
                if let Some(buffer) = buffer {
                    self.stats.count_group(u64::from(records));
                    self.commit.returned(Some(buffer), Instant::now());
                }
                self.progress(written, synced);
            }
            WalEvent::Sealed { synced } => {
                self.commit.returned(None, Instant::now());
                let written = self.node.written();
                self.progress(written, synced.max(self.node.synced()));
            }
            WalEvent::Stalled { reason } => {
                tracing::error!(
                    "the log cannot be written: {reason}; retrying, and writes get MISCONF meanwhile"
                );
                self.log.space.set_stalled(true);
                self.clients.log_moved();
            }
            WalEvent::Resumed => {
                tracing::info!("the log can be written again");
                self.log.space.set_stalled(false);
                self.clients.log_moved();
            }
            WalEvent::Closed(result) => self.commit.closed(result),
        }
    }

    fn progress(&mut self, written: Lsn, synced: Lsn) {
        let now = self.clock.now();
        self.node.progress(written, synced, now);
        self.clients.barrier_moved(self.node.barrier(now));
        self.advance_links();
        self.wake_waiters();
        self.snapshots.progress.notify_waiters();
    }

    fn task_event(&mut self, event: TaskEvent, now: Instant) {
        match event {
            TaskEvent::SpareReady(spare) => {
                let had_failed = self.log.space.has_failed();
                self.log.space.ready(spare.bytes);
                // A small spare does not clear the failure of a larger one.
                if had_failed && !self.log.space.has_failed() {
                    tracing::info!(
                        "log space is available again: a spare segment of {} bytes is ready",
                        spare.bytes
                    );
                }
                self.log.batch.spare_ready(spare);
                while let Some(superseded) = self.log.batch.take_superseded_spare() {
                    self.housekeeping.send(Task::RemoveSpare(superseded));
                }
                self.log_size_wanted = true;
                self.clients.log_moved();
            }
            TaskEvent::SpareFailed { bytes, reason } => {
                if self.log.space.failed(bytes, now) {
                    tracing::error!(
                        "cannot allocate log space ({bytes} bytes): {reason}; writes that need it get MISCONF until \
                         disk space is freed"
                    );
                }
                self.clients.log_moved();
            }
            TaskEvent::SnapshotPublished {
                start,
                removed_segments,
            } => {
                self.client_log.write(ClientLine::Snapshot, now, || {
                    tracing::info!(start = start.get(), removed_segments, "snapshot published");
                });
                self.snapshots.published(start, Ok(()));
                self.log_size_wanted = true;
            }
            TaskEvent::SnapshotFailed { start, reason } => self.snapshots.published(start, Err(reason)),
            TaskEvent::Failed { what } => {
                self.client_log
                    .write(ClientLine::SnapshotFailed, now, || tracing::error!("{what}"));
            }
        }
    }

    fn timer(&mut self, now: Instant) {
        if now >= self.tick_at && !self.stopping {
            let server_now = self.clock.now();
            // A switchover waits until the members have every record, so the tick must not append a Clock record.
            let cluster = self.state.replication.cluster.as_ref();
            let is_paused = cluster.is_some_and(|cluster| cluster.is_paused());
            // A cluster detects a frozen disk by a late sync, but a command that waits for a spare causes no sync. The
            // wait alone proves nothing: a large spare takes long on a healthy disk too.
            if cluster.is_some() && !is_paused && self.log.space.is_waited_for() && !self.log.is_disk_full() {
                self.node.probe_disk(server_now, &mut self.log);
            }
            let has_more = !is_paused && self.node.tick(server_now, &mut self.log).more;
            self.tick_at = now + if has_more { Duration::ZERO } else { TICK_EVERY };
            self.stats.sample(now, self.node.counters().commands);
        }
        let is_over = |until| self.clock.now() >= until;
        if self.state.pause.until().is_some_and(is_over) {
            self.resume();
        }
        // Under `everysec`, the barrier also depends on the time.
        self.clients.barrier_moved(self.node.barrier(self.clock.now()));
        if now >= self.sweep_at {
            self.sweep_at = now + SWEEP_EVERY;
            self.clients.sweep(now, self.config.options().timeout);
            self.client_log.report(now);
            if let Some(step_ms) = self.clock.observe_wall(wall_time(), boot_time()) {
                tracing::warn!(
                    "the wall clock was stepped by {step_ms} ms; deadlines follow the server's own clock, which does not \
                     step ({} ms ahead now)",
                    self.clock.ahead_ms()
                );
            }
            self.store_clock_offset();
        }
    }

    /// Starts the work that any event can make due: replication, spare segments, seals and snapshots.
    fn start_due_work(&mut self, now: Instant) {
        self.replication_work(now);
        // A witness never writes a record, and a first copy replaces an empty log.
        let is_unused = self.state.replication.cluster.is_some() && self.log.batch.history().is_empty();
        let ahead = self.log.wants_spare().filter(|_| !is_unused);
        if let Some(bytes) = self.log.space.next_spare(ahead, now) {
            // After a failure, check the free space first. Each failed attempt would fill the disk with zeros again.
            let full =
                self.log.space.has_failed() && self.storage.available_bytes().is_ok_and(|left| left < bytes);
            if full {
                self.log.space.failed(bytes, now);
                self.clients.log_moved();
            } else {
                self.housekeeping.send(Task::MakeSpare { bytes });
            }
        }
        self.housekeeping
            .set_urgent(self.log.space.is_waited_for() || self.log.batch.needs_spare_soon());
        self.stats.log_stalled = self.log.space.is_stalled() || self.log.space.has_failed();
        self.commit.seal_if_due(&mut self.log, self.node.synced(), now);
        if !self.stopping {
            self.snapshots.start_if_due(self.node.appended(), now);
        }
    }
}
