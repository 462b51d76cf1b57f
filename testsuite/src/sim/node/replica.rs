//! The replica's link, like `server/src/replication/replica.rs` and `replica/src/receiver.rs`.

use std::time::Duration;

use idem_engine::NotReplicated;
use idem_protocol::control::{Control, Role};
use idem_protocol::repl::{self, Message};
use idem_protocol::wal::scan;
use idem_protocol::{Epoch, Lsn, UnixMs};
use idem_replica::feeder::HEARTBEAT_EVERY;
use idem_replica::follower::{Follower, Step};
use idem_replica::history::newest_epoch;
use idem_replica::{Fence, LinkError, Progress};

use super::log::{DiskResult, copied_disk};
use super::{Process, Restart, TIMEOUTS};
use crate::sim::env::Env;
use crate::sim::faults::HEALED_AT;
use crate::sim::network::Packet;
use crate::sim::rule::Rule;

const RECONNECT_MS: u64 = 40;
const CLOCK_JITTER_MS: u64 = 250;
const RECEIVER_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum LinkState {
    Connecting,
    Copying,
    Up,
}

pub(super) struct Upstream {
    machine: usize,
    link: u64,
    follower: Follower,
    state: LinkState,
    /// Records that wait for log space, or the copy so far.
    records: Vec<u8>,
    /// The primary's lead over the local wall clock, from the first heartbeat.
    clock_offset_ms: Option<i64>,
    heard_at: Duration,
    last_ack: Option<(Progress, Duration)>,
}

impl Process {
    /// The primary's machine and the number of the link.
    pub(in crate::sim) fn upstream_link(&self) -> Option<(usize, u64)> {
        self.upstream
            .as_ref()
            .map(|upstream| (upstream.machine, upstream.link))
    }

    /// The epoch of the primary that continues this log.
    pub(in crate::sim) fn followed_epoch(&self) -> Option<Epoch> {
        let upstream = self.upstream.as_ref()?;
        (upstream.state == LinkState::Up).then(|| newest_epoch(upstream.follower.primary()))
    }

    pub(super) fn close_upstream(&mut self, env: &mut Env<'_>) {
        if let Some(upstream) = self.upstream.take() {
            env.send(self.machine, upstream.machine, Packet::Close(upstream.link));
            let is_replaced =
                newest_epoch(upstream.follower.primary()).number < self.coordinator.rules().epoch();
            self.finished_copy
                .take_if(|_| !(is_replaced && env.lacks(Rule::DiscardOldCopy)));
        }
        self.connect_at = env.now + RECONNECT_MS;
    }

    pub(super) fn follow(&mut self, env: &mut Env<'_>) -> DiskResult {
        let Some(upstream) = &self.upstream else {
            if env.now >= self.connect_at && self.engine.synced() == self.engine.appended() {
                self.connect(env);
            }
            return Ok(());
        };
        let timeout = match upstream.state {
            LinkState::Connecting => CONNECT_TIMEOUT,
            LinkState::Up if self.coordinator.status().is_healthy => TIMEOUTS.failover,
            LinkState::Up | LinkState::Copying => RECEIVER_TIMEOUT,
        };
        match upstream.state {
            _ if env.boot_time() >= upstream.heard_at + timeout => self.close_upstream(env),
            LinkState::Connecting => {}
            LinkState::Copying => self.coordinator.receive_heartbeat(),
            LinkState::Up => self.apply_records()?,
        }
        self.acknowledge(env);
        Ok(())
    }

    fn connect(&mut self, env: &mut Env<'_>) {
        let Some(mut fence) = self
            .coordinator
            .rules()
            .fence()
            .filter(|_| self.coordinator.is_data_node(self.id))
        else {
            return;
        };
        if env.lacks(Rule::Fence)
            && env.now < HEALED_AT
            && env.rng.chance(50)
            && let Some(old) = env
                .views
                .iter()
                .rfind(|view| view.register.epoch < fence.epoch && view.register.primary != self.id)
        {
            fence = Fence {
                epoch: old.register.epoch,
                primary: old.register.primary,
            };
        }
        let Some(machine) = env.views[self.view]
            .voters
            .iter()
            .position(|voter| voter.id == fence.primary)
        else {
            return;
        };
        let (link, mut out) = (env.rng.next(), Vec::new());
        repl::encode(&Message::Hello(self.hello()), &mut out);
        env.send(self.machine, machine, Packet::Open(link, out));
        self.upstream = Some(Upstream {
            machine,
            link,
            follower: Follower::in_cluster(self.hello(), fence, self.can_truncate),
            state: LinkState::Connecting,
            records: Vec::new(),
            clock_offset_ms: None,
            heard_at: env.boot_time(),
            last_ack: None,
        });
    }

    pub(super) fn receive_stream(&mut self, env: &mut Env<'_>, mut bytes: &[u8]) -> DiskResult {
        while let Some(upstream) = &mut self.upstream {
            match upstream.follower.receive(&mut bytes) {
                Ok(None) => break,
                Ok(Some(step)) => self.perform(env, step)?,
                Err(LinkError::Fenced(_)) => self.close_upstream(env),
                Err(LinkError::Diverged(lsn)) => {
                    self.note(
                        env,
                        format_args!("must truncate lsn {lsn} to {}", self.engine.appended()),
                    );
                    self.restart = Some(Restart::Truncate(lsn));
                    self.close_upstream(env);
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn perform(&mut self, env: &mut Env<'_>, step: Step) -> DiskResult {
        let upstream = self.upstream.as_mut().expect("a step comes from a link");
        let is_copying = upstream.state == LinkState::Copying;
        match step {
            Step::FullResync(reason) => {
                upstream.state = LinkState::Copying;
                self.note(env, format_args!("starts over: {reason}"));
            }
            Step::Continue(_) if is_copying => {}
            Step::Continue(lsn) => {
                upstream.state = LinkState::Up;
                self.note(env, format_args!("follows from lsn {lsn}"));
            }
            Step::Records(records) => {
                let end = upstream.follower.primary().durable;
                let was_short = (upstream.records.len() as u64) < end.get();
                upstream.records.extend(records);
                if is_copying && was_short && upstream.follower.end() >= end {
                    self.finish_copy(env)?;
                }
            }
            Step::Time(time) => {
                let is_first = upstream.clock_offset_ms.is_none();
                upstream.clock_offset_ms.get_or_insert(
                    time.get().cast_signed() - env.wall_time(self.machine).get().cast_signed(),
                );
                upstream.heard_at = env.boot_time();
                if !is_copying {
                    self.heartbeat(env, time, is_first)?;
                }
            }
            Step::Snapshot(_) | Step::SnapshotData(_) => unreachable!("the simulator writes no snapshots"),
        }
        Ok(())
    }

    fn heartbeat(&mut self, env: &Env<'_>, time: UnixMs, is_first: bool) -> DiskResult {
        let (time, own) = (time.max(self.engine.log_time()), self.time(env));
        if time > own || own.get() - time.get() > CLOCK_JITTER_MS {
            let floor = UnixMs::new(if is_first { 0 } else { own.get() - 1 });
            self.clock
                .set(time.max(floor), env.wall_time(self.machine), env.boot_time());
        }
        if !is_first {
            self.coordinator.receive_heartbeat();
        } else if self.followed_epoch() != Some(self.engine.epoch()) {
            self.store_clock_offset()?;
        }
        Ok(())
    }

    fn apply_records(&mut self) -> DiskResult {
        let upstream = self.upstream.as_mut().expect("the caller has checked it");
        let stopped = scan::records(&upstream.records)
            .find_map(|(at, raw)| Some((at, self.engine.replicate(&raw, &mut self.log).err()?)));
        match stopped {
            None => upstream.records.clear(),
            Some((at, NotReplicated::NoRoom)) => drop(upstream.records.drain(..at)),
            Some((_, error)) => return Err(format!("the engine rejects a record: {error:?}").into()),
        }
        if self.engine.synced() >= upstream.follower.primary().durable {
            self.coordinator.caught_up();
            self.can_truncate = true;
        }
        Ok(())
    }

    fn acknowledge(&mut self, env: &mut Env<'_>) {
        let Some(upstream) = &mut self.upstream else {
            return;
        };
        let lsn = match upstream.state {
            LinkState::Connecting | LinkState::Copying => Lsn::ZERO,
            LinkState::Up if env.lacks(Rule::AckAfterSync) => self.engine.appended(),
            LinkState::Up => self.engine.synced(),
        };
        let (progress, now) = (
            Progress {
                lsn,
                round: upstream.follower.round(),
            },
            env.boot_time(),
        );
        if upstream
            .last_ack
            .is_none_or(|(sent, at)| !sent.covers(progress) || now > at + HEARTBEAT_EVERY)
            && let Some(ack) = upstream.follower.ack(lsn)
        {
            let mut out = Vec::new();
            repl::encode(&ack, &mut out);
            env.send(self.machine, upstream.machine, Packet::Bytes(upstream.link, out));
            upstream.last_ack = Some((progress, now));
        }
    }

    fn finish_copy(&mut self, env: &mut Env<'_>) -> DiskResult {
        let upstream = self.upstream.as_ref().expect("a copy comes from a link");
        let primary = upstream.follower.primary();
        let control = Control {
            node: self.id,
            cluster: primary.cluster,
            role: Role::ClusterNode,
            newest_epoch: newest_epoch(primary).max(self.engine.epoch()),
            clock_offset_ms: upstream
                .clock_offset_ms
                .expect("a stream begins with a heartbeat"),
            ..Control::default()
        };
        let records = &upstream.records[..usize::try_from(primary.durable.get())?];
        // The first copies of a cluster are small.
        let longest = env.mix.noise.copy_ms.min(primary.durable.get());
        self.finished_copy = Some((
            env.now + env.rng.between(0, longest),
            copied_disk(env, control, records)?,
        ));
        Ok(())
    }

    pub(super) fn commit_copy(&mut self, env: &mut Env<'_>) {
        if let Some((_, disk)) = self.finished_copy.take_if(|(at, _)| *at <= env.now) {
            self.note(env, format_args!("commits its copy"));
            env.coverage.copies += u64::from(self.engine.appended() > Lsn::ZERO);
            self.restart = Some(Restart::Install(disk));
        }
    }
}
