//! One server process. It connects the real parts as `server/src/replication` does, and makes no decision of its own.

mod drive;
pub(super) mod log;
mod primary;
mod replica;

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use idem_cluster::failover::{Coordinator, Rules, TICK_EVERY, Timeouts};
use idem_cluster::register::Register;
use idem_engine::Node;
use idem_protocol::control::PENDING_UNPROVEN;
use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::{ClusterId, Lsn, NodeId, UnixMs};
use idem_replica::history;
use idem_server::os::clock::Clock;
use idem_wal::storage::sim::SimDisk;

use self::log::{DiskResult, SimLog};
use super::clients::{Reply, Request};
use super::env::Env;
use super::machine::name;
use super::rule::Rule;

pub(super) const TICK_MS: u64 = TICK_EVERY.subsec_millis() as u64;

/// The server's defaults.
const TIMEOUTS: Timeouts = Timeouts {
    member: Duration::from_secs(1),
    failover: Duration::from_secs(2),
};

/// The reason for a restart inside the process.
pub(super) enum Restart {
    Truncate(Lsn),
    Install(SimDisk),
}

pub(super) struct Process {
    pub(super) engine: Node,
    pub(super) log: SimLog,
    pub(super) coordinator: Coordinator,
    pub(super) view: usize,
    pub(super) requests: VecDeque<Request>,
    /// The outputs of a step.
    pub(super) released: VecDeque<Reply>,
    pub(super) proposal: Option<Register>,
    pub(super) restart: Option<Restart>,
    machine: usize,
    id: NodeId,
    cluster: ClusterId,
    clock: Clock,
    started: Duration,
    can_truncate: bool,
    is_unproven_stored: bool,
    stored_offset_ms: i64,
    is_stuck: bool,
    waiting: Vec<Reply>,
    senders: Vec<primary::Sender>,
    upstream: Option<replica::Upstream>,
    /// A received copy, and the time at which it is synced.
    finished_copy: Option<(u64, SimDisk)>,
    connect_at: u64,
    timer_at: u64,
    /// The end of the running write or sync.
    disk_at: Option<u64>,
}

impl Process {
    pub(super) fn start(
        env: &mut Env<'_>,
        machine: usize,
        disk: &SimDisk,
        view: usize,
        can_truncate: bool,
    ) -> DiskResult<Process> {
        let (log, engine) = SimLog::open(env, disk)?;
        let control = log.opened.control.read();
        // The node also ignores the epoch of its log. That would mask the fault, because a primary syncs its EpochStart
        // before it sends it.
        let epoch = if env.lacks(Rule::StoreEpoch) {
            0
        } else {
            control.newest_epoch.number
        };
        let mut rules = Rules::new(control.node, epoch);
        env.without
            .and_then(Rule::fault)
            .inspect(|fault| rules.inject(*fault));
        let is_unproven = control.pending_change == PENDING_UNPROVEN;
        env.coverage.unproven_starts += u64::from(is_unproven);
        let (wall, boot) = (env.wall_time(machine), env.boot_time());
        let corrected = UnixMs::new(wall.get().saturating_add_signed(control.clock_offset_ms));
        let mut clock = Clock::start(corrected, engine.log_time(), boot);
        clock.observe_wall(wall, boot);
        let mut process = Process {
            engine,
            log,
            coordinator: Coordinator::new(rules, TIMEOUTS, is_unproven),
            view,
            requests: VecDeque::new(),
            released: VecDeque::new(),
            proposal: None,
            restart: None,
            machine,
            id: control.node,
            cluster: control.cluster,
            clock,
            started: boot,
            can_truncate,
            is_unproven_stored: is_unproven,
            stored_offset_ms: control.clock_offset_ms,
            is_stuck: false,
            waiting: Vec::new(),
            senders: Vec::new(),
            upstream: None,
            finished_copy: None,
            connect_at: 0,
            timer_at: 0,
            disk_at: None,
        };
        process.note(
            env,
            format_args!(
                "starts in epoch {epoch} at lsn {}, unproven: {is_unproven}",
                process.engine.appended()
            ),
        );
        process.learn(env, view)?;
        process.work(env)?;
        Ok(process)
    }

    pub(super) fn note(&self, env: &mut Env<'_>, text: fmt::Arguments<'_>) {
        env.note(format_args!("{} {text}", name(self.id)));
    }

    fn time(&self, env: &Env<'_>) -> UnixMs {
        self.clock.at(env.boot_time())
    }

    fn hello(&self) -> Hello {
        history::hello(
            self.id,
            LinkKind::Replica,
            String::new(),
            Some((self.cluster, &self.log.opened.batch)),
        )
    }
}
