//! The state that one server command works on.

use idem_cluster::role::Overview;

use crate::clients::Client;
use crate::core::shards::Sharding;
use crate::core::{ServerAction, State};

const NO_CLUSTER: &str =
    "ERR This server is not a cluster node; the command needs a server started with --cluster-nodes";

/// The server's state, borrowed for one command.
pub struct Context<'a> {
    /// The client that sent the command.
    pub client: &'a Client,
    /// Everything else, except for the data.
    pub state: &'a mut State,
}

impl Context<'_> {
    /// The cluster as this node sees it, or the error reply of a server that is not a cluster node.
    pub(super) fn cluster(&self) -> Result<Overview<'_>, &'static str> {
        self.state.role.cluster().ok_or(NO_CLUSTER)
    }

    /// The shard, or Redis's error. Cluster clients fall back to a single node when they get it.
    pub(super) fn sharding(&self) -> Result<&Sharding, &'static str> {
        self.state
            .sharding
            .as_deref()
            .ok_or("ERR This instance has cluster support disabled")
    }

    /// Schedules `action` for after the command.
    pub(super) fn defer(&mut self, action: ServerAction) {
        self.state.actions.push(action);
    }
}
