//! Drives the engine's spiller: sends its steps to the spill thread, removes unused files and watches the free space.
//!
//! While space is short, spilling and BEGIN stop. Completions and snapshots continue, so expired records free the disk.
//! If not even a snapshot fits, the server removes the files of those records without waiting for a snapshot.

use std::time::{Duration, Instant};

use idem_protocol::results::FileId;
use idem_wal::housekeeping::Task;

use super::result_store::RETRY_REMOVAL_EVERY;
use super::serving::Serving;
use crate::clients::{ClientLine, Wait};
use crate::results::{SpillReport, has_less_space, reserve_bytes};

/// The interval between two searches for unused files, and between two attempts after a failed write.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

impl Serving<'_> {
    /// Starts the next spill and the next removal, if they are due.
    pub(super) fn start_result_work(&mut self) {
        let store = &mut self.backend.results;
        if let Some(spill) = self.node.next_spill() {
            store.writer.send(spill);
        }
        if !store.is_removing
            && let Some(unused) = self.node.spilling().0.files_mut().take_unused()
        {
            store.is_removing = true;
            #[cfg(feature = "sabotage")]
            for id in unused.iter().filter(|_| self.backend.removes_listed_results) {
                let dir = idem_wal::storage::Dir::Results;
                let _ = idem_wal::storage::Storage::remove(&self.backend.storage, dir, &id.name());
            }
            self.backend.housekeeping.send(Task::RemoveResults(unused));
        }
    }

    pub(super) fn spilled(&mut self, SpillReport { spill, failure }: SpillReport, now: Instant) {
        self.node.finish_spill(&spill, failure.is_none());
        if let Some(error) = failure {
            self.backend.results.retry_at = Some(now + SWEEP_EVERY);
            self.state.client_log.write(ClientLine::ResultFailed, now, || {
                tracing::error!(
                    "cannot write a result file: {error}; this node takes no new operations until a retry succeeds"
                );
            });
        }
        self.check_space(now);
        self.state.clients.waits.wake(Wait::LogSpace);
        self.state.snapshots.note_progress();
    }

    pub(super) fn results_removed(&mut self, ids: &[FileId], now: Instant) {
        let files = self.node.spilling().0.files_mut();
        files.removed(ids);
        let store = &mut self.backend.results;
        (store.is_removing, store.held_bytes) = (false, files.held_bytes());
        self.count_damaged_results(ids);
        if !ids.is_empty() {
            self.state.snapshots.retry_now();
        }
        self.check_space(now);
    }

    /// Runs with every tick of the node.
    pub(super) fn tick_results(&mut self, now: Instant) {
        if now >= self.backend.results.sweep_at {
            self.backend.results.sweep_at = now + SWEEP_EVERY;
            // A replica's entries expire only by the log's time.
            let time = if self.node.is_replica() {
                self.node.log_time()
            } else {
                self.state.clock.now()
            };
            if !self.state.role.is_paused() {
                self.node.expire_result_files(time, self.log);
            }
            let (spiller, keyspace) = self.node.spilling();
            spiller.sweep(keyspace, time);
            if !spiller.files().is_empty() {
                tracing::debug!("searched for unused result files");
            }
        }
        if now >= self.backend.results.retry_removal_at {
            self.backend.results.retry_removal_at = now + RETRY_REMOVAL_EVERY;
            if self.backend.pins.take_activity() {
                let end = self.node.synced();
                self.backend.housekeeping.send(Task::Retain { end });
            }
            self.node.spilling().0.files_mut().retry_removal();
            // A spare that was being allocated may have made the snapshot fail. Neither a shortage nor a repair should wait a minute.
            let fits = |snapshot_bytes| !has_less_space(&self.backend.storage, snapshot_bytes);
            let repair = self
                .state
                .scrubber
                .repair
                .is_running()
                .then(|| self.node.used_bytes());
            if self.backend.results.shortage.or(repair).is_some_and(fits) {
                self.state.snapshots.retry_now();
            }
        }
        self.check_space(now);
        self.discard_dead_files(now);
    }

    /// Removes the files that only snapshots hold, if the snapshots that would release them do not fit.
    fn discard_dead_files(&mut self, now: Instant) {
        let store = &mut self.backend.results;
        // Only a cluster's primary knows which records are committed. A failover could undo the others.
        let knows_commits = !(self.node.is_replica() && self.state.role.is_cluster_node());
        if !(store.shortage.is_some() && self.state.snapshots.last_failed() && knows_commits) {
            store.dead = None;
            return;
        }
        let found = || Some((self.node.appended(), self.node.spiller().files().dead()?));
        let Some((end, dead)) = store.dead.take().or_else(found) else {
            return;
        };
        let is_final = self.sync_to(end) && self.node.barrier(self.state.clock.now()) >= end;
        if !is_final || self.backend.results.is_removing {
            self.backend.results.dead = Some((end, dead));
            return;
        }
        self.state.client_log.write(ClientLine::Snapshot, now, || {
            tracing::warn!(
                files = dead.len(),
                "disk space is short and the last snapshot has failed; removing the result files that no key needs. \
                 `walctl verify` reports them as missing until two snapshots have succeeded"
            );
        });
        self.node.spilling().0.files_mut().discard(&dead);
        self.backend.results.is_removing = true;
        self.backend.housekeeping.send(Task::DiscardResults(dead));
    }

    /// Pauses or resumes spilling. A server without result files behaves as if they did not exist.
    pub(super) fn check_space(&mut self, now: Instant) {
        let needed_bytes = self.needed_bytes();
        let is_short = needed_bytes > 0 && has_less_space(&self.backend.storage, needed_bytes);
        if is_short || self.log.lacks_space() {
            // The pinned log may be what fills the disk.
            self.backend.pins.break_all();
        }
        let store = &mut self.backend.results;
        match (store.shortage.is_some(), is_short) {
            (false, true) => {
                self.state.client_log.write(ClientLine::ResultFailed, now, || {
                    tracing::error!(
                        "disk space is short: the log and the snapshots need {needed_bytes} free bytes; this node takes no new \
                         operations until records expire or space is freed"
                    );
                });
            }
            (true, false) => self.state.client_log.write(ClientLine::Snapshot, now, || {
                tracing::info!("disk space is available again");
            }),
            _ => {}
        }
        store.shortage = is_short.then(|| self.node.used_bytes());
        store.lacks_snapshot_room = store.shortage.is_some_and(|snapshot_bytes| {
            self.state.snapshots.last_failed() || has_less_space(&self.backend.storage, snapshot_bytes)
        });
        store.retry_at.take_if(|at| *at <= now);
        let (spiller, keyspace) = self.node.spilling();
        let is_paused = is_short || store.retry_at.is_some();
        if is_paused != spiller.is_paused() {
            spiller.set_paused(keyspace, is_paused);
            self.state.clients.waits.wake(Wait::LogSpace);
        }
    }

    /// The free space that spilling must leave.
    fn needed_bytes(&self) -> u64 {
        let (spiller, segment_bytes) = (self.node.spiller(), self.state.config.options().wal_segment_bytes);
        if spiller.files().is_empty() && spiller.excess_bytes(self.node.keyspace()) == 0 {
            return 0;
        }
        // Without this margin, the next spill would bring the shortage back.
        let margin = self.backend.results.shortage.map_or(0, |_| segment_bytes);
        // The reserve exists for the running snapshot, so its file counts as free.
        (reserve_bytes(self.node, segment_bytes) + margin)
            .saturating_sub(self.state.snapshots.running_bytes())
    }
}
