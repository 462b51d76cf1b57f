//! The contents of the Raft file.

use idem_protocol::NodeId;
use idem_transport::NodeAddress;
use serde::{Deserialize, Serialize};

use crate::Config;
use crate::log::{Endpoint, Entry, LeaderId, LogId};
use crate::state::State;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Image {
    pub node: NodeId,
    pub endpoint: Endpoint,
    /// `cluster-nodes`. It matters only until the node belongs to a cluster.
    pub list: Vec<NodeAddress>,
    /// The first state of the cluster that this node has agreed to form.
    pub plan: Option<State>,
    /// Present once the node belongs to a cluster.
    pub raft: Option<RaftImage>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RaftImage {
    /// The file does not say whether the candidate won, so a restarted leader needs a new term. A leader that resumed
    /// its term from an old copy of the file would write different entries under the same log ids.
    pub vote: LeaderId,
    pub snapshot: State,
    /// The entry before the first one of `log`. It is never after the snapshot.
    pub purged: LogId,
    pub log: Vec<Entry>,
    /// The newest committed state, from the local log or from gossip.
    pub known: State,
    /// Distinguishes a removed node from a joining one.
    pub was_voter: bool,
}

impl Image {
    /// Combines the configuration with the stored image.
    pub(crate) fn at_start(config: &Config, stored: Option<Image>) -> Image {
        let mut image = Image {
            node: config.node,
            endpoint: Endpoint {
                address: config.address.clone(),
                is_witness: config.is_witness,
            },
            list: config.nodes.clone(),
            plan: None,
            raft: None,
        };
        let Some(stored) = stored else { return image };
        if stored.node == image.node {
            if stored.raft.is_some() {
                return stored;
            }
            image.plan = stored.plan;
        }
        if image.list.is_empty() {
            image.list = stored
                .raft
                .map_or(stored.list, |raft| raft.known.addresses().into_iter().collect());
        }
        image
    }

    /// Enters a cluster, as if the leader that wrote the committed `state` had sent it as a snapshot.
    pub(crate) fn enter(&mut self, state: State) {
        assert!(self.raft.is_none(), "a node enters only one cluster");
        self.plan = None;
        self.raft = Some(RaftImage {
            vote: state.applied.leader_id,
            snapshot: state.clone(),
            purged: state.applied,
            log: Vec::new(),
            was_voter: state.is_voter(self.node),
            known: state,
        });
    }
}

impl RaftImage {
    pub(crate) fn last_log(&self) -> LogId {
        self.log.last().map_or(self.purged, |entry| entry.log_id)
    }

    /// Ignores a position after the snapshot: openraft purges before it installs a snapshot, and a crash would leave a gap.
    pub(crate) fn purge(&mut self, last: LogId) {
        if (self.purged.index..=self.snapshot.applied.index).contains(&last.index) {
            self.log.retain(|entry| entry.log_id.index > last.index);
            self.purged = last;
        }
    }
}
