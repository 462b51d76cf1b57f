//! One server process: the real engine, log and role state machine, with simulated threads and connections.
//!
//! This module makes no decision. It turns packets and disk progress into events, and [`effects`] performs the results.

mod commands;
mod copy;
mod effects;
pub(super) mod files;
pub(super) mod log;
mod move_link;
mod moves;
mod receiver;
mod receiving;
pub(super) mod recopy;
mod sender;
mod sending;
mod shard_effects;
pub(super) mod sharding;
mod socket;
pub(super) mod start;
mod storing;
pub(super) mod workers;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use idem_cluster::failover::TICK_EVERY;
use idem_cluster::register::NodeStatus;
use idem_cluster::role::{Change, ClusterSettings, Event, LinkId, Overview, RoleMachine, SyncChange};
use idem_engine::Node;
use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::{ClusterId, HistoryEntry, Lsn, NodeId, UnixMs};
use idem_replica::{Backlog, history};
use idem_server::os::clock::Clock;
use idem_wal::storage::sim::SimDisk;

use self::log::{DiskResult, SimLog};
use self::receiver::Receiver;
use self::sender::{Sender, small_backlog};
use self::sharding::Sharding;
use self::workers::{Index, Workers};
use super::clients::{Reply, Request};
use super::env::{Actor, Env};
use super::mix::{MACHINES, address, name};
use super::network::Packet;
use super::proposal::Proposal;
use super::rule::{PairRule, Rule};
use idem_protocol::control::PendingChange;

pub(super) const TICK_MS: u64 = TICK_EVERY.subsec_millis() as u64;

/// The interval of status reports, expiry and proof frames.
const TIMER_MS: u64 = 100;

/// The reason for a restart inside the process.
pub(super) enum Restart {
    Truncate(Lsn),
    Install(SimDisk),
}

/// The steps of a graceful shutdown. The last two have a deadline.
#[derive(Clone, Copy)]
pub(super) enum Shutdown {
    Signalled,
    /// The flag says that a switchover has begun.
    Leaving(u64, bool),
    Stopping(u64),
}

pub(super) struct Process {
    pub(super) engine: Node,
    pub(super) log: SimLog,
    pub(super) topology_index: usize,
    pub(super) requests: VecDeque<Request>,
    /// An operator has sent this FAILOVER.
    pub(super) change: Option<Change>,
    /// The node reports a lack of space, whatever its disk has left.
    pub(super) lacks_space: bool,
    /// A new link cannot read the log.
    pub(super) is_unreadable: bool,
    /// A link has shown that.
    is_damaged: bool,
    pub(super) shutdown: Option<Shutdown>,
    /// The outputs of a step.
    pub(super) released: VecDeque<Reply>,
    pub(super) proposal: Option<Proposal>,
    pub(super) restart: Option<Restart>,
    pub(super) sharding: Option<Sharding>,
    pub(super) role: RoleMachine,
    machine: usize,
    id: NodeId,
    cluster: ClusterId,
    clock: Clock,
    status: NodeStatus,
    /// The requests wait for the end of a switchover.
    is_paused: bool,
    /// The requests that wait for a result from the disk: the time of the next step, and the index until the read.
    loading: Vec<(u64, Option<Index>, Request)>,
    waiting: Vec<Reply>,
    pub(super) workers: Workers,
    backlog: Backlog,
    senders: BTreeMap<LinkId, Sender>,
    receiver: Option<Receiver>,
    /// A run without a [`PairRule`] lets the next links replace the log.
    may_discard: bool,
    /// A received copy, and the time at which it is synced.
    finished_copy: Option<(u64, SimDisk)>,
    timer_at: u64,
    /// The end of the running write or sync.
    disk_at: Option<u64>,
}

impl Process {
    pub(super) fn start(
        env: &mut Env<'_>,
        machine: usize,
        disk: &SimDisk,
        topology_index: usize,
        can_truncate: bool,
        reused_index: Option<Index>,
    ) -> DiskResult<Process> {
        let (engine, log, workers) = start::open(env, machine, disk, reused_index)?;
        let mut control = log.control.read();
        // The node also ignores the epoch of its log. That would mask the fault, because a primary syncs its EpochStart
        // before it sends it.
        if env.lacks(Rule::StoreEpoch) {
            control.newest_epoch.number = 0;
        }
        if env.pair_lacks(PairRule::StoreAhead) {
            control.pending_change = PendingChange::None;
        }
        let settings = ClusterSettings {
            address: address(machine),
            is_witness: machine >= env.mix.data_nodes(),
            can_truncate,
            broken_rule: env.without.and_then(Rule::broken_rule),
        };
        env.step_clock(machine);
        let (wall, boot) = (env.wall_time(machine), env.boot_time());
        let mut process = Process {
            clock: Clock::resume(wall, control.clock_offset_ms, engine.log_time(), boot),
            engine,
            log,
            topology_index,
            requests: VecDeque::new(),
            change: None,
            lacks_space: false,
            is_unreadable: false,
            is_damaged: false,
            shutdown: None,

            released: VecDeque::new(),
            proposal: None,
            restart: None,
            sharding: env.shard.map(|shard| Sharding::new(env, shard, machine)),
            role: RoleMachine::new(&control, env.pair.is_none().then_some(settings), boot)?,
            machine,
            id: control.node,
            cluster: control.cluster,
            status: NodeStatus::default(),
            is_paused: false,
            loading: Vec::new(),
            waiting: Vec::new(),
            workers,
            backlog: small_backlog(env),
            senders: BTreeMap::new(),
            receiver: None,
            may_discard: false,
            finished_copy: None,
            timer_at: 0,
            disk_at: None,
        };
        let (epoch, end) = (control.newest_epoch.number, process.engine.appended());
        process.note(env, format_args!("starts in epoch {epoch} at lsn {end}"));
        process.drive(env, Event::Start)?;
        if env.pair.is_none() {
            process.learn(env, topology_index)?;
        }
        process.work(env)?;
        Ok(process)
    }

    /// The command REPLICAOF. `None` promotes the node.
    pub(super) fn replica_of(&mut self, env: &mut Env<'_>, primary: Option<usize>) -> DiskResult {
        let primary = primary.map(address);
        self.may_discard = env.pair_lacks(PairRule::KeepOnReplicaOf);
        self.log.store(&self.role.replica_of(primary.as_ref()))?;
        self.drive(env, Event::ReplicaOf(primary))?;
        self.work(env)
    }

    /// `CONFIG SET sync-replicas`.
    pub(super) fn set_sync_replicas(&mut self, env: &mut Env<'_>, number: u8) -> DiskResult {
        self.drive(env, Event::SyncReplicas(SyncChange::Set(number)))?;
        self.work(env)
    }

    /// Handles the due events. After a pause they are many, and their order is random.
    pub(super) fn step(&mut self, env: &mut Env<'_>, has_disk: bool) -> DiskResult {
        if let Some(change) = self.change.take() {
            self.drive(env, Event::Change { client: 0, change })?;
            self.work(env)?;
        }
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
        self.step_shard(env);
        // The page cache serves reads while the disk is stalled.
        self.step_loads(env);
        self.run_requests(env);
        if has_disk && self.disk_at.take_if(|at| *at <= env.now).is_some() {
            self.workers.step_log(&mut self.engine, &mut self.log)?;
        }
        if has_disk {
            self.workers.step(env, &self.engine, &self.log)?;
        }
        self.submit(env)?;
        self.work(env)?;
        if env.now >= self.timer_at {
            self.timer(env)?;
        }
        if self.disk_at.is_none() && self.log.has_work() {
            let (added, longest) = if self.log.writer.is_dirty() {
                (
                    env.slow_disks[self.machine].added_ms(env.now),
                    env.mix.sync_ms[self.machine],
                )
            } else {
                (0, 1)
            };
            self.disk_at = Some(env.wake_in(Actor::Machine(self.machine), added + 1, added + longest));
        }
        self.report_copy(env)
    }

    /// Advances a shutdown. Returns true when the log must close.
    pub(super) fn has_stopped(&mut self, env: &mut Env<'_>) -> DiskResult<bool> {
        let (event, next) = match self.shutdown {
            Some(Shutdown::Signalled) => (
                Event::Leave,
                Shutdown::Leaving(env.now + 1000, !self.engine.is_replica()),
            ),
            Some(Shutdown::Leaving(until, was_primary))
                if env.now >= until || !self.overview().is_still_needed(was_primary) =>
            {
                (Event::Stop, Shutdown::Stopping(env.now + env.rng.below(300)))
            }
            Some(Shutdown::Stopping(until)) if env.now >= until => {
                self.drive(env, Event::CloseLinks)?;
                return Ok(true);
            }
            _ => return Ok(false),
        };
        self.shutdown = Some(next);
        self.drive(env, event)?;
        self.work(env).map(|()| false)
    }

    fn receive(&mut self, env: &mut Env<'_>, from: usize, packet: Packet) -> DiskResult {
        let upstream = self.upstream_link().map(|(_, connection)| connection);
        match packet {
            Packet::Topology(topology_index) | Packet::Status { topology_index, .. }
                if topology_index > self.topology_index =>
            {
                self.learn(env, topology_index)?;
                self.receive(env, from, packet)
            }
            Packet::Status { node, status, .. }
                if env.topologies[self.topology_index].voters[from].id == node =>
            {
                self.drive(env, Event::Status(node, status))
            }
            Packet::Topology(_) | Packet::Status { .. } => Ok(()),
            Packet::Gone(node) => self.drive(env, Event::Gone(node)),
            Packet::Open(connection, hello) => self.accept(env, from, connection, &hello),
            Packet::Bytes(connection, bytes) if upstream == Some(connection) => {
                self.receive_stream(env, &bytes)
            }
            Packet::Bytes(connection, bytes) => self.receive_ack(env, from, connection, &bytes),
            Packet::Close(connection) if upstream == Some(connection) => self.end_receiver(env, "closed"),
            Packet::Close(connection) => self.end_senders(env, "closed", |sender| sender.uses(connection)),
        }
    }

    fn learn(&mut self, env: &mut Env<'_>, topology_index: usize) -> DiskResult {
        self.topology_index = topology_index;
        if let Some(sharding) = &mut self.sharding {
            sharding.learn(&env.topologies[topology_index]);
        }
        self.drive(env, Event::Topology(env.topologies[topology_index].clone()))
    }

    /// Runs after every event: the tick of the core loop, and then the link threads and the connections.
    fn work(&mut self, env: &mut Env<'_>) -> DiskResult {
        self.apply_inbox()?;
        self.drive(env, Event::Tick)?;
        self.advance_shard(env);
        self.advance_store(env);
        self.run_senders(env)?;
        self.run_receiver(env)?;
        self.release_replies();
        self.check_effects();
        Ok(())
    }

    /// A missing effect often breaks an invariant only after several rare faults. These checks find it at once.
    fn check_effects(&self) {
        assert!(
            !self.is_paused || self.role.is_paused(),
            "clients wait although the switchover has ended"
        );
        assert!(
            self.senders.is_empty() || !self.engine.is_replica(),
            "a replica still serves a link"
        );
    }

    fn timer(&mut self, env: &mut Env<'_>) -> DiskResult {
        self.timer_at = env.now + TIMER_MS;
        let (node, topology_index, status) = (self.id, self.topology_index, self.status);
        for to in (0..MACHINES).filter(|to| *to != self.machine && self.role.is_cluster_node()) {
            if !env.rng.chance(env.mix.noise.lost_status_percent) {
                env.send(
                    self.machine,
                    to,
                    Packet::Status {
                        node,
                        topology_index,
                        status,
                    },
                );
            }
        }
        if !self.role.is_paused() {
            self.engine.set_has_replicas(self.role.has_incoming_links());
            while self.engine.tick(self.time(env), &mut self.log) {}
        }
        self.workers.operate(env, &self.engine, &self.log);
        let now = env.boot_time();
        self.end_senders(env, "timed out", |sender| sender.has_timed_out(now))?;
        let log = &mut self.log;
        if !log.has_work() && env.rng.chance(30) && log.tail.batch.take_proof() {
            log.writer.write_proof()?;
        }
        Ok(())
    }

    /// Closes every connection, as the kernel does when a process ends.
    pub(super) fn close_links(&mut self, env: &mut Env<'_>) {
        let links: Vec<LinkId> = self.senders.keys().copied().collect();
        for link in links
            .into_iter()
            .chain(self.receiver.as_ref().map(Receiver::link))
        {
            self.close(env, link);
        }
    }

    pub(super) fn is_switching_over(&self) -> bool {
        self.role.is_paused()
    }

    pub(super) fn overview(&self) -> Overview<'_> {
        self.role
            .cluster()
            .expect("only the nodes of a pair belong to no cluster")
    }

    pub(super) fn note(&self, env: &mut Env<'_>, text: fmt::Arguments<'_>) {
        env.note(format_args!("{} {text}", name(self.id)));
    }

    fn time(&self, env: &Env<'_>) -> UnixMs {
        self.clock.at(env.boot_time())
    }

    pub(super) fn history(&self) -> &[HistoryEntry] {
        self.log.tail.batch.history()
    }

    fn hello(&self) -> Hello {
        let log = Some((self.cluster, &self.log.tail.batch));
        history::hello(self.id, LinkKind::Replica, String::new(), log)
    }
}
