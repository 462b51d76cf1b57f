//! Feeds the coordinator and performs its decisions, like `server/src/replication/cluster/drive.rs`.

use idem_cluster::failover::{LogState, Service};
use idem_protocol::Epoch;

use super::Process;
use super::log::DiskResult;
use crate::sim::env::{Actor, Env};
use crate::sim::mix::MACHINES;
use crate::sim::network::Packet;

/// The interval of status reports, expiry and seals.
const TIMER_MS: u64 = 100;

impl Process {
    /// Handles the due events. After a pause they are many, and their order is random.
    pub(in crate::sim) fn step(&mut self, env: &mut Env<'_>, has_disk: bool) -> DiskResult {
        if env.rng.chance(50) {
            self.run_requests(env);
        }
        let first = env.rng.index(2 * MACHINES);
        while let Some((from, packet)) = env.network.receive(self.machine, env.now, first) {
            self.receive(env, from, packet)?;
            if self.restart.is_some() {
                return Ok(());
            }
            self.work(env)?;
        }
        self.run_requests(env);
        if has_disk && self.disk_at.take_if(|at| *at <= env.now).is_some() {
            self.finish_disk_work(env)?;
        }
        self.work(env)?;
        if env.now >= self.timer_at {
            self.timer(env)?;
        }
        let log = &self.log.opened;
        if self.disk_at.is_none() && (log.writer.is_dirty() || !log.batch.is_empty()) {
            let longest = if log.writer.is_dirty() {
                env.mix.sync_ms[self.machine]
            } else {
                1
            };
            self.disk_at = Some(env.wake_in(Actor::Machine(self.machine), 1, longest));
        }
        self.commit_copy(env);
        Ok(())
    }

    fn receive(&mut self, env: &mut Env<'_>, from: usize, packet: Packet) -> DiskResult {
        let upstream = self.upstream_link().map(|(_, link)| link);
        match packet {
            Packet::View(view) | Packet::Status { view, .. } if view > self.view => {
                self.learn(env, view)?;
                self.receive(env, from, packet)?;
            }
            Packet::View(_) => {}
            Packet::Status { node, status, .. } if env.views[self.view].voters[from].id == node => {
                self.coordinator.receive_status(node, status);
            }
            Packet::Status { .. } => {}
            Packet::Open(link, hello) => self.accept_link(env, from, link, &hello)?,
            Packet::Bytes(link, bytes) if upstream == Some(link) => self.receive_stream(env, &bytes)?,
            Packet::Bytes(link, bytes) => self.receive_ack(env, from, link, &bytes)?,
            Packet::Close(link) if upstream == Some(link) => self.close_upstream(env),
            Packet::Close(link) => self.stop_senders(env, |sender| sender.link == link),
        }
        Ok(())
    }

    pub(super) fn learn(&mut self, env: &mut Env<'_>, index: usize) -> DiskResult {
        self.view = index;
        let view = env.views[index].clone();
        if self.coordinator.learn(&view.register, &view.voters) {
            let number = self.coordinator.rules().epoch();
            self.note(env, format_args!("enters epoch {number}"));
            self.waiting.clear();
            self.engine.demote();
            self.close_links(env);
            self.connect_at = env.now;
            self.log.store(|control| {
                control.newest_epoch = control.newest_epoch.max(Epoch { number, nonce: 0 })
            })?;
        }
        self.stop_senders(env, |sender| {
            view.voters.iter().all(|voter| voter.id != sender.replica.node)
        });
        Ok(())
    }

    pub(in crate::sim) fn close_links(&mut self, env: &mut Env<'_>) {
        self.stop_senders(env, |_| true);
        self.close_upstream(env);
    }

    /// Runs after every event.
    pub(super) fn work(&mut self, env: &mut Env<'_>) -> DiskResult {
        if !self.coordinator.rules().is_primary() {
            self.follow(env)?;
        } else if self.engine.is_replica() {
            self.begin_epoch(env);
        }
        let log = LogState {
            epoch: self.engine.epoch().number,
            appended: self.engine.appended(),
            written: self.engine.written(),
            synced: self.engine.synced(),
            is_full: false,
            lacks_space: false,
        };
        if let Some(proposal) = self.coordinator.tick(env.boot_time() - self.started, log) {
            self.proposal = Some(proposal);
        }
        if !self.coordinator.has_unproven_tail() && std::mem::take(&mut self.is_unproven_stored) {
            self.log.store(|control| control.pending_change = 0)?;
        }
        if !self.engine.is_replica() {
            self.release_replies(env);
            self.advance_links(env)?;
        }
        self.update_service(env);
        Ok(())
    }

    /// A write and its sync are separate events, so a primary sends records that it can still lose.
    fn finish_disk_work(&mut self, env: &Env<'_>) -> DiskResult {
        if self.log.opened.writer.is_dirty() {
            self.log.opened.writer.sync()?;
        } else {
            self.log.write()?;
        }
        let writer = &self.log.opened.writer;
        self.engine
            .progress(writer.written(), writer.synced(), self.time(env));
        Ok(())
    }

    fn timer(&mut self, env: &mut Env<'_>) -> DiskResult {
        self.timer_at = env.now + TIMER_MS;
        for to in (0..MACHINES).filter(|to| *to != self.machine) {
            if !env.rng.chance(env.mix.noise.lost_status_percent) {
                env.send(
                    self.machine,
                    to,
                    Packet::Status {
                        node: self.id,
                        view: self.view,
                        status: self.coordinator.status(),
                    },
                );
            }
        }
        if self.coordinator.service() != Some(Service::Paused) {
            self.engine.set_has_replicas(!self.senders.is_empty());
            self.engine.tick(self.time(env), &mut self.log);
        }
        let now = env.boot_time();
        self.stop_senders(env, |sender| sender.has_timed_out(now));
        let log = &mut self.log.opened;
        if !log.writer.is_dirty() && env.rng.chance(30) && log.batch.take_seal().is_some() {
            log.writer.seal()?;
        }
        if self.clock.lead_ms().abs_diff(self.stored_offset_ms) >= 1000 {
            self.store_clock_offset()?;
        }
        Ok(())
    }

    pub(super) fn store_clock_offset(&mut self) -> DiskResult {
        self.stored_offset_ms = self.clock.lead_ms();
        self.log
            .store(|control| control.clock_offset_ms = self.stored_offset_ms)
    }
}
