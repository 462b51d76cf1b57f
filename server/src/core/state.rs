//! The state that server commands work on.

use super::action::ServerAction;
use crate::acl::Acl;
use crate::clients::Client;
use crate::clients::Clients;
use crate::os::clock::Clock;
use crate::config::{Configuration, Options};
use crate::stats::Monitoring;
use crate::clients::Pause;
use crate::pubsub::PubSub;
use crate::replication::Replication;
use crate::replication::cluster::Overview;
use crate::shutdown::ShutdownState;
use crate::snapshot::Snapshots;
use crate::stats::Stats;

const NO_CLUSTER: &str =
    "ERR This server is not a cluster node; the command needs a server started with --cluster-nodes";

/// The shard-wide state that belongs to server commands. It is never logged.
#[derive(Debug, Default)]
pub struct ServerState {
    /// The users.
    pub acl: Acl,
    /// All subscriptions.
    pub pubsub: PubSub,
    /// The role and the links.
    pub replication: Replication,
    /// `CLIENT PAUSE`.
    pub pause: Pause,
    /// `SHUTDOWN`.
    pub shutdown: ShutdownState,
    /// The slow log and the latency history.
    pub monitoring: Monitoring,
    /// The last command's actions, in order. The caller of [`execute`](super::execute) must take and perform them.
    pub actions: Vec<ServerAction>,
    /// The work of the running EXEC, or `None` for any other command.
    pub(super) exec_usage: Option<ExecUsage>,
}

impl ServerState {
    /// The state at startup.
    pub fn new(options: &Options, acl: Acl) -> Self {
        let mut state = ServerState {
            acl,
            ..ServerState::default()
        };
        state.monitoring.set_thresholds(options.thresholds());
        state
    }
}

/// The expensive work of one transaction. It is limited, because EXEC cannot yield to other clients.
#[derive(Debug, Default)]
pub(super) struct ExecUsage {
    /// Message bytes, counted once per receiver.
    pub(super) message_bytes: usize,
    pub(super) matching_steps: usize,
    pub(super) config_rewrites: usize,
    pub(super) users_file_uses: usize,
    pub(super) role_changes: usize,
}

/// The server's state, borrowed for one command. It needs no socket or disk, so tests can build one.
pub struct Context<'a> {
    /// The client that sent the command.
    pub client: &'a Client,
    /// Pub/Sub, pause and monitoring.
    pub state: &'a mut ServerState,
    /// The options.
    pub config: &'a mut Configuration,
    /// All clients, including the sender.
    pub clients: &'a mut Clients,
    /// Statistics for INFO.
    pub stats: &'a Stats,
    /// The snapshot schedule.
    pub snapshots: &'a Snapshots,
    /// The server's clock, for its offset from the wall clock.
    pub clock: &'a Clock,
}

impl Context<'_> {
    /// This node's view of its cluster, or the error reply of a server that is not a cluster node.
    pub(super) fn cluster(&self) -> Result<Overview<'_>, &'static str> {
        Overview::new(&self.state.replication, self.config.options()).ok_or(NO_CLUSTER)
    }

    /// Schedules `action` for after the commit.
    pub(super) fn defer(&mut self, action: ServerAction) {
        self.state.actions.push(action);
    }
}
