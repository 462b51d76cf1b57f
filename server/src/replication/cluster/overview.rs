//! The cluster as one node sees it, for NODES, INFO and SENTINEL. It may be outdated, so no safety rule uses it.

use std::time::Duration;

use idem_cluster::failover::Service;
use idem_cluster::register::{NodeStatus, Voter};
use idem_protocol::{Lsn, NodeId};
use idem_replica::Address;

use super::state::{Cluster, timeouts};
use crate::config::Options;
use crate::core::Core;
use crate::replication::state::{LinkState, Replication, Upstream};

/// The state of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeState {
    Forming,
    Primary,
    Member,
    /// A living data node that is not a member.
    Syncing,
    Witness,
    Down,
}

impl NodeState {
    pub(crate) fn name(self) -> &'static str {
        match self {
            NodeState::Forming => "forming",
            NodeState::Primary => "primary",
            NodeState::Member => "member",
            NodeState::Syncing => "syncing",
            NodeState::Witness => "witness",
            NodeState::Down => "down",
        }
    }
}

/// The value of `cluster_state` in INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterState {
    Ok,
    Paused,
    NoReplicas,
    Forming,
    Removed,
    Electing,
    Syncing,
}

impl ClusterState {
    pub(crate) const ALL: [ClusterState; 7] = [
        ClusterState::Ok,
        ClusterState::Paused,
        ClusterState::NoReplicas,
        ClusterState::Forming,
        ClusterState::Removed,
        ClusterState::Electing,
        ClusterState::Syncing,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            ClusterState::Ok => "ok",
            ClusterState::Paused => "paused",
            ClusterState::NoReplicas => "noreplicas",
            ClusterState::Forming => "forming",
            ClusterState::Removed => "removed",
            ClusterState::Electing => "electing",
            ClusterState::Syncing => "syncing",
        }
    }
}

/// One entry of NODES.
pub(crate) struct NodeRow {
    pub(crate) id: NodeId,
    pub(crate) address: Address,
    pub(crate) is_witness: bool,
    pub(crate) state: NodeState,
    pub(crate) durable: Lsn,
    /// `None` if the node has not reported since this node's start.
    pub(crate) silent_for: Option<Duration>,
}

/// A read-only view of a cluster node.
#[derive(Clone, Copy)]
pub(crate) struct Overview<'a> {
    pub(crate) cluster: &'a Cluster,
    upstream: Option<&'a Upstream>,
    /// A node counts as down after this much silence.
    down_after: Duration,
}

impl Core {
    pub(crate) fn overview(&self) -> Overview<'_> {
        Overview::new(&self.state.replication, self.config.options())
            .expect("the caller has checked the role")
    }
}

impl<'a> Overview<'a> {
    /// Returns `None` outside a cluster.
    pub(crate) fn new(replication: &'a Replication, options: &Options) -> Option<Overview<'a>> {
        Some(Overview {
            cluster: replication.cluster.as_deref()?,
            upstream: replication.upstream.as_ref(),
            down_after: timeouts(options).member,
        })
    }

    pub(crate) fn own_id(self) -> NodeId {
        self.cluster.coordinator.rules().id()
    }

    fn voter(self, node: NodeId) -> Option<&'a Voter> {
        self.cluster.view.voters.iter().find(|voter| voter.id == node)
    }

    /// The last status of `node`, and its age.
    fn report(self, node: NodeId) -> Option<(NodeStatus, Duration)> {
        if node == self.own_id() {
            return Some((self.cluster.coordinator.status(), Duration::ZERO));
        }
        self.cluster.coordinator.status_of(node)
    }

    fn is_following(self) -> bool {
        self.upstream
            .is_some_and(|link| link.state == LinkState::Up && link.last_contact.elapsed() < self.down_after)
    }

    /// Whether the register's primary has recently acted in the register's epoch.
    fn is_primary_acting(self) -> bool {
        let register = &self.cluster.view.register;
        let is_acting = |(status, age): (NodeStatus, Duration)| {
            status.is_primary && status.log_epoch == register.epoch && age < self.down_after
        };
        self.report(register.primary).is_some_and(is_acting) || self.is_following()
    }

    /// The primary that clients should use. A primary without its members may have been replaced, so it names none.
    /// Neither does a removed node, which receives no further registers.
    pub(crate) fn living_primary(self) -> Option<&'a Voter> {
        let is_cut_off = matches!(self.cluster.service, Some(Service::Refusing | Service::Stuck))
            || self.voter(self.own_id()).is_none();
        self.voter(self.cluster.view.register.primary)
            .filter(|_| !is_cut_off && self.is_primary_acting())
    }

    pub(crate) fn state(self) -> ClusterState {
        let (cluster, id) = (self.cluster, self.own_id());
        let (register, is_voter) = (&cluster.view.register, self.voter(id).is_some());
        // A joining node is not a voter either, but it has no log.
        let has_joined = cluster.was_voter || cluster.coordinator.status().log_epoch > 0;
        match cluster.service {
            Some(Service::Open) => ClusterState::Ok,
            Some(Service::Paused) => ClusterState::Paused,
            Some(Service::Refusing | Service::Stuck) => ClusterState::NoReplicas,
            None if register.epoch == 0 || !(is_voter || has_joined) => ClusterState::Forming,
            None if !is_voter => ClusterState::Removed,
            None if !self.is_primary_acting() => ClusterState::Electing,
            None if cluster.is_witness || (register.members.contains(&id) && self.is_following()) => {
                ClusterState::Ok
            }
            None => ClusterState::Syncing,
        }
    }

    /// The voters, sorted by address. A node without a register lists only itself.
    pub(crate) fn rows(self) -> Vec<NodeRow> {
        let cluster = self.cluster;
        if cluster.view.register.version == 0 {
            return vec![self.row(self.own_id(), cluster.address.clone(), cluster.is_witness)];
        }
        let row = |voter: &Voter| Some(self.row(voter.id, voter.address.parse().ok()?, voter.is_witness));
        cluster.view.voters.iter().filter_map(row).collect()
    }

    fn row(self, id: NodeId, address: Address, is_witness: bool) -> NodeRow {
        let register = &self.cluster.view.register;
        let (status, silent_for) = self.report(id).unzip();
        let state = if register.version == 0 {
            NodeState::Forming
        } else if id == register.primary && self.is_primary_acting() {
            NodeState::Primary
        } else if silent_for.is_none_or(|age| age >= self.down_after) {
            NodeState::Down
        } else if is_witness {
            NodeState::Witness
        } else if register.members.contains(&id) {
            NodeState::Member
        } else {
            NodeState::Syncing
        };
        // On the primary, an ack is newer than the last status.
        let acknowledged = self.cluster.coordinator.rules().acknowledged(id).lsn;
        NodeRow {
            id,
            address,
            is_witness,
            state,
            durable: status.unwrap_or_default().durable.max(acknowledged),
            silent_for,
        }
    }
}
