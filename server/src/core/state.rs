//! The state that server commands work on. It needs no socket or disk, so a loading server has one, and so can a test.

use crate::results::Index;
use idem_store::Store;
use std::net::SocketAddr;
use std::rc::Rc;

use idem_cluster::role::{Overview, RoleMachine};
use idem_protocol::{DeploymentId, UnixMs};

use super::action::ServerAction;
use super::shards::Sharding;
use crate::acl::Acl;
use crate::clients::{AuditLog, Client, ClientLog, Clients, Pause, Permits, client_bounds};
use crate::config::Configuration;
use crate::os::clock::{Clock, boot_time, wall_time};
use crate::os::logging::Levels;
use crate::replication::{Backups, ControlStore};
use crate::scrub::Scrubber;
use crate::snapshot::Snapshots;
use crate::stats::{Identity, Stats};

/// The part of its life that a run is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The first run is recovering its log.
    Loading,
    /// A new replica is making its first copy, or a cluster node is replacing a damaged log.
    Copying,
    /// The log is open.
    Serving,
    /// One run is closing its log, or the next one is loading it.
    Restarting,
    /// The process is about to exit. Commands still run.
    Stopping,
}

impl Phase {
    /// Whether commands that need the log get `LOADING`.
    #[inline]
    pub fn is_loading(self) -> bool {
        !matches!(self, Phase::Serving | Phase::Stopping)
    }
}

/// The progress of a shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShutdownState {
    /// No shutdown was requested.
    #[default]
    Running,
    /// The process will exit.
    Begun {
        /// Wait neither for a switchover nor for replicas. The log is still synced.
        now: bool,
    },
}

impl ShutdownState {
    /// Whether the process will exit.
    pub fn has_begun(self) -> bool {
        matches!(self, ShutdownState::Begun { .. })
    }

    /// Whether the shutdown waits for a switchover and for replicas.
    pub(crate) fn waits_for_nodes(self) -> bool {
        self != ShutdownState::Begun { now: true }
    }

    pub(crate) fn begin(&mut self, now: bool) {
        let now = now || !self.waits_for_nodes();
        *self = ShutdownState::Begun { now };
    }
}

/// The state of a run, except for the data and the threads. None of it is logged.
pub struct State {
    /// The part of its life that the run is in.
    pub phase: Phase,
    /// The options.
    pub config: Configuration,
    /// The handle that changes the log level.
    pub levels: Levels,
    /// The users.
    pub acl: Acl,
    /// The connected clients.
    pub clients: Clients,
    /// Permits for client sockets. Consecutive runs share them, because their connections overlap.
    pub permits: Rc<Permits>,
    /// Rate limits for log lines that clients cause.
    pub client_log: ClientLog,
    /// The lines about privileged actions.
    pub(crate) audit: AuditLog,
    /// The role and the links.
    pub role: RoleMachine,
    /// The slots and the other shards, with `shard` and an open log.
    pub(crate) sharding: Option<Box<Sharding>>,
    /// The stored role.
    pub control: ControlStore,
    /// `CLIENT PAUSE`.
    pub pause: Pause,
    /// `SHUTDOWN`.
    pub shutdown: ShutdownState,
    /// Statistics for INFO and `/metrics`.
    pub stats: Stats,
    /// The decisions about Seals, snapshots, result files and space.
    pub store: Store,
    /// The newest index of the result files, once the log is open.
    pub(crate) index: Option<Index>,
    /// The statistics of snapshots, and the clients that wait for one.
    pub snapshots: Snapshots,
    /// The states that `walctl fetch` has confirmed to this run. A new primary starts without one.
    pub(crate) backups: Backups,
    /// The scrub schedule.
    pub(crate) scrubber: Scrubber,
    /// The server's clock.
    pub clock: Clock,
    /// The last command's actions, in order. The caller of the command must take and perform them.
    pub actions: Vec<ServerAction>,
}

impl State {
    /// A primary without clients, replicas or snapshots.
    pub fn new(phase: Phase, config: Configuration, acl: Acl, identity: Identity) -> State {
        let options = config.options();
        State {
            phase,
            levels: Levels::default(),
            acl,
            clients: Clients::new(options.client_buffers_total),
            permits: Rc::new(Permits::new(client_bounds(options))),
            client_log: ClientLog::default(),
            audit: AuditLog::default(),
            role: RoleMachine::default(),
            sharding: None,
            control: ControlStore::default(),
            pause: Pause::default(),
            shutdown: ShutdownState::default(),
            stats: Stats::new(identity),
            store: Store::default(),
            index: None,
            snapshots: Snapshots::new(),
            backups: Backups::default(),
            scrubber: Scrubber::new(std::time::Instant::now()),
            clock: Clock::start(wall_time(), UnixMs::ZERO, boot_time()),
            actions: Vec::new(),
            config,
        }
    }

    /// The state of the run after a restart inside the process. It keeps the options and the users.
    pub(crate) fn successor(&self) -> State {
        let identity = self.stats.identity().clone();
        State {
            clients: self.clients.successor(),
            permits: Rc::clone(&self.permits),
            levels: self.levels.clone(),
            scrubber: self.scrubber.successor(self.store.damaged_files() > 0),
            ..State::new(Phase::Restarting, self.config.clone(), self.acl.clone(), identity)
        }
    }

    /// Gives a new or reset client the user `default`, if that needs no password. Otherwise the client must log in.
    pub(crate) fn log_in_automatically(&mut self, client: &Client) {
        let user = self.acl.users.automatic();
        self.clients.set_user(client, user);
    }

    /// Keeps the stored boot mark current. A clock that is in doubt must not bind the next start.
    pub(crate) fn store_boot_mark(&mut self) {
        if !self.role.doubts_clock() {
            self.control.store_boot_mark(&self.clock);
        }
    }

    /// Counts and logs a client that `maxclients` keeps out.
    pub(crate) fn note_refused(&mut self, address: SocketAddr) {
        self.stats.count_rejected();
        self.client_log.refused(address, self.config.options().maxclients);
    }

    /// The id that clients pin. It never changes within a run, and the end of a run closes all connections.
    ///
    /// A node has none while it loads, or before it belongs to its cluster or to the other shards.
    pub(crate) fn deployment(&self) -> Option<DeploymentId> {
        if self.phase.is_loading() {
            return None;
        }
        if let Some(sharding) = &self.sharding {
            let record = sharding.shard.machine().record()?;
            return record.restored_from.is_none().then_some(record.layout.deployment);
        }
        match self.role.cluster().map(Overview::topology) {
            // The log of a witness or of a joining node has an id of its own.
            Some(topology) => (topology.register.epoch > 0).then_some(topology.cluster),
            None => Some(self.stats.identity().cluster),
        }
    }
}
