//! Drives the store's state machine: passes it its inputs, and performs its effects.

use idem_wal::housekeeping::Task;
use std::time::Instant;

use idem_cluster::role::{LinkState, Overview};
use idem_protocol::Lsn;
use idem_protocol::results::{Budget, Read};
use idem_store::{Effect, Event as StoreEvent, Inputs, Settings, disk};

use super::events::Event;
use super::serving::Serving;
use crate::clients::{ClientLine, Wait};
use crate::os::clock::boot_time;
use crate::results::spawn_read;

impl Serving<'_> {
    /// Lets the store handle its events and start its due work.
    pub(crate) fn advance_store(&mut self) {
        if self.state.snapshots.take_request() {
            self.state.store.handle(StoreEvent::Save);
        }
        let inputs = self.store_inputs();
        self.state.store.advance(self.node, self.log, &inputs, || {
            disk::measure(&self.backend.storage)
        });
        while let Some(effect) = self.state.store.next_effect() {
            self.perform_for_store(effect, Instant::now());
        }
    }

    fn store_inputs(&self) -> Inputs {
        let role = &self.state.role;
        let options = self.state.config.options();
        let now = boot_time();
        let cluster = role.cluster();
        let time = self.state.clock.at(now);
        Inputs {
            now,
            time: role.trusted_time(time, self.node.log_time()),
            settings: Settings {
                snapshot_wal_bytes: options.snapshot_wal_bytes,
                result_memory_bytes: options.result_limit_bytes(),
                wal_keep_bytes: options.wal_keep_bytes,
                max_downtime: options.max_downtime,
            },
            is_paused: role.is_paused() || self.state.pause.left_ms(time) > 0,
            is_stopping: !self.timers.is_ticking(),
            committed: cluster.map_or(Lsn::MAX, Overview::floor),
            is_awaited: role.is_awaited(),
            has_primary: role.upstream().is_some_and(|link| link.state() == LinkState::Up),
            has_replicas: role.has_incoming_links(),
            peer_needs_seal: cluster.is_some_and(Overview::peer_needs_seal),
            is_log_unused: cluster.is_some() && self.log.batch.history().is_empty(),
        }
    }

    fn perform_for_store(&mut self, effect: Effect, now: Instant) {
        let state = &mut *self.state;
        let backend = &mut *self.backend;
        match effect {
            Effect::Work(job) => backend.results.send(job),
            Effect::Housekeep(task) => backend.housekeeping.send(task),
            Effect::WriteSnapshot(start, cursor) => {
                state.client_log.write(ClientLine::Snapshot, now, || {
                    tracing::info!(start = start.get(), "snapshot begins")
                });
                state.snapshots.begin(state.stats.records());
                backend.next_snapshot = Some((start, cursor));
            }
            Effect::SnapshotEnded(result) => {
                if let Err(reason) = &result {
                    state.client_log.write(ClientLine::SnapshotFailed, now, || {
                        tracing::error!("snapshot failed: {reason}; the log is retained instead")
                    });
                }
                let reply = result
                    .map(drop)
                    .map_err(|reason| format!("the snapshot failed: {reason}"));
                for client in state.snapshots.finish(reply.is_ok()) {
                    state.clients.finish_background(client, reply.clone());
                }
                // A scheduled snapshot can follow.
                let _ = backend.events.send(Event::Work);
            }
            Effect::Read(read) => self.read_for_store(read),
            Effect::Repair(file, bad) => self.repair(file, bad),
            Effect::CheckPins => {
                let has_activity = backend.pins.take_activity();
                if has_activity {
                    let end = self.node.synced();
                    backend.housekeeping.send(Task::Retain { end });
                }
            }
            Effect::BreakPins => backend.pins.break_all(),
            Effect::ResumeClients => {
                state.clients.waits.wake(Wait::LogSpace);
                // The records of a primary, an EpochStart and the steps of a move wait for the same things.
                let _ = backend.events.send(Event::Work);
            }
            Effect::Info(text) => state
                .client_log
                .write(ClientLine::Snapshot, now, || tracing::info!("{text}")),
            Effect::Failure(text) => state
                .client_log
                .write(ClientLine::ResultFailed, now, || tracing::error!("{text}")),
            Effect::Damage(text) => {
                state.scrubber.count_damaged_file();
                tracing::error!("{text}");
            }
        }
    }

    fn read_for_store(&self, read: Read) {
        let index = self.state.index.clone().expect("the log is open");
        let events = self.backend.events.clone();
        spawn_read(move || {
            let mut budget = Budget::UNLIMITED;
            let mut faults = Vec::new();
            let answer = StoreEvent::Read(index.read(&read, &mut budget, &mut faults));
            for event in faults.into_iter().map(StoreEvent::Fault).chain([answer]) {
                // A send fails only after the run has ended.
                let _ = events.send(Event::Store(event));
            }
        });
    }
}
