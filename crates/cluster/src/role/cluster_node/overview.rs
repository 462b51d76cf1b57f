//! The cluster as one node sees it, for NODES, INFO and SENTINEL. Its knowledge of the other nodes may be outdated.

use std::time::Duration;

use idem_protocol::{Address, Lsn, NodeId};

use crate::failover::{Coordinator, RemovalReason, Service};
use crate::register::{NodeStatus, Topology, Voter};

/// The state of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node does not belong to a cluster yet.
    Forming,
    /// The register's primary, while it acts.
    Primary,
    /// A living member.
    Member,
    /// A living data node that is not a member.
    Syncing,
    /// A living voter without data.
    Witness,
    /// The node has been silent for `member-timeout-ms`.
    Down,
}

impl NodeState {
    /// The name in NODES, INFO and the metrics.
    pub fn name(self) -> &'static str {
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
pub enum ClusterState {
    /// The node is a working primary, a member that follows one, or a witness that sees one.
    Ok,
    /// The node works as in `Ok`, but it has a damaged file, and its repair may need every other node.
    Damaged,
    /// The primary is switching over.
    Paused,
    /// The primary reaches too few members.
    NoReplicas,
    /// The node does not belong to a cluster yet.
    Forming,
    /// The node is no longer a voter.
    Removed,
    /// The node sees no primary.
    Electing,
    /// The node has not caught up with the primary.
    Syncing,
    /// The node has met a history that lacks committed records. It keeps its data and serves none.
    Conflict,
}

impl ClusterState {
    /// Every state.
    pub const ALL: [ClusterState; 9] = [
        ClusterState::Ok,
        ClusterState::Damaged,
        ClusterState::Paused,
        ClusterState::NoReplicas,
        ClusterState::Forming,
        ClusterState::Removed,
        ClusterState::Electing,
        ClusterState::Syncing,
        ClusterState::Conflict,
    ];

    /// The name in NODES, INFO and the metrics.
    pub fn name(self) -> &'static str {
        match self {
            ClusterState::Ok => "ok",
            ClusterState::Damaged => "damaged",
            ClusterState::Paused => "paused",
            ClusterState::NoReplicas => "noreplicas",
            ClusterState::Forming => "forming",
            ClusterState::Removed => "removed",
            ClusterState::Electing => "electing",
            ClusterState::Syncing => "syncing",
            ClusterState::Conflict => "conflict",
        }
    }
}

/// One entry of NODES.
#[derive(Clone, Debug)]
pub struct NodeRow {
    /// The id of its data directory.
    pub id: NodeId,
    /// Its address in the cluster.
    pub address: Address,
    /// The node holds no data.
    pub is_witness: bool,
    /// Its state, as this node sees it.
    pub state: NodeState,
    /// Its last report.
    pub status: Option<NodeStatus>,
    /// The end of its synced log.
    pub durable: Lsn,
    /// `None` if the node has not reported since this node's start.
    pub silent_for: Option<Duration>,
    /// On the primary: the reason why the node is not a member, or `Slow` for a slow member.
    pub removal_reason: Option<RemovalReason>,
    /// On the primary: the time for which a removed node must still keep up, or zero.
    pub rejoin_wait: Duration,
}

/// A cluster node's knowledge of its cluster.
#[derive(Clone, Copy, Debug)]
pub struct Overview<'a> {
    pub(super) address: &'a Address,
    pub(super) is_witness: bool,
    pub(super) coordinator: &'a Coordinator,
    pub(super) topology: &'a Topology,
    pub(super) service: Option<Service>,
    /// The link to the primary is up, and has recently had a heartbeat.
    pub(super) is_following: bool,
    pub(super) has_conflict: bool,
    pub(super) was_voter: bool,
    pub(super) floor: Lsn,
    pub(super) may_be_outdated: bool,
    /// A node counts as down after this much silence.
    pub(super) down_after: Duration,
}

impl<'a> Overview<'a> {
    /// This node.
    pub fn own_id(self) -> NodeId {
        self.coordinator.rules().id()
    }

    /// This node's address in the cluster.
    pub fn own_address(self) -> &'a Address {
        self.address
    }

    /// Whether this node holds no data.
    pub fn is_witness(self) -> bool {
        self.is_witness
    }

    /// The newest known register and voters. The register has version 0 until the node belongs to a cluster.
    pub fn topology(self) -> &'a Topology {
        self.topology
    }

    /// The address of the primary of the node's epoch, if that is another node.
    pub fn other_primary(self) -> Option<Address> {
        self.topology
            .address_of(self.coordinator.rules().fence()?.primary)
    }

    /// Whether the register names this node as a member.
    pub fn is_member(self) -> bool {
        self.topology().register.members.contains(&self.own_id())
    }

    /// The local log is committed up to this lsn.
    pub fn floor(self) -> Lsn {
        self.floor
    }

    /// The lsn that every member is known to have synced.
    pub fn committed(self) -> Lsn {
        self.coordinator.known_committed()
    }

    /// This node's report, without its clocks.
    pub fn status(self) -> NodeStatus {
        NodeStatus {
            has_conflict: self.has_conflict,
            ..self.coordinator.status()
        }
    }

    /// The first member whose disk has no room for an import that extends the log to `end`.
    pub fn member_without_room(self, end: Lsn) -> Option<Address> {
        let lacks_room =
            |(status, _): (NodeStatus, Duration)| status.import_limit.is_some_and(|limit| limit < end);
        let mut members = self.topology.register.members.iter();
        let member = members.find(|node| self.coordinator.status_of(**node).is_some_and(lacks_room))?;
        self.topology.address_of(*member)
    }

    /// Whether another node waits for a Seal.
    pub fn peer_needs_seal(self) -> bool {
        self.coordinator.peer_needs_seal()
    }

    /// On the primary: the time that the slowest member takes to acknowledge.
    pub fn ack_delay(self) -> Duration {
        self.coordinator.ack_delay()
    }

    /// Whether this primary has fewer members in reach than the minimum. It still accepts commands while it can add a node.
    pub fn lacks_members(self) -> bool {
        self.coordinator.lacks_members()
    }

    /// Whether this restarted member waits for another member before it becomes the primary.
    pub fn waits_for_member(self) -> bool {
        self.coordinator.lacks_proof()
    }

    /// Whether this former primary refuses reads until it has caught up.
    pub fn refuses_outdated_reads(self) -> bool {
        self.service.is_none() && self.may_be_outdated
    }

    /// Whether a node that shuts down should stay a moment longer, so that no reply waits for it. After a switchover,
    /// the successor may depend on a node that `was_primary` to learn the new register.
    pub fn is_still_needed(self, was_primary: bool) -> bool {
        let register = &self.topology.register;
        match (self.service, self.living_primary()) {
            (Some(service), _) => service == Service::Paused,
            (None, Some(_)) => self.is_member() && register.members.len() > register.minimum,
            (None, None) => was_primary,
        }
    }

    /// The last status of `node`, and its age.
    fn report(self, node: NodeId) -> Option<(NodeStatus, Duration)> {
        if node == self.own_id() {
            return Some((self.coordinator.status(), Duration::ZERO));
        }
        self.coordinator.status_of(node)
    }

    /// Whether the register's primary has recently acted in the register's epoch.
    fn is_primary_acting(self) -> bool {
        let register = &self.topology.register;
        let is_acting = |(status, age): (NodeStatus, Duration)| {
            status.is_primary && status.log_epoch == register.epoch && age < self.down_after
        };
        let is_gone = self.coordinator.is_gone(register.primary);
        let has_reported = !is_gone && self.report(register.primary).is_some_and(is_acting);
        has_reported || self.is_following
    }

    /// The primary that clients should use. A primary without its members may have been replaced, so it names none.
    /// Neither does a removed node, which receives no further registers.
    pub fn living_primary(self) -> Option<&'a Voter> {
        let is_cut_off = matches!(self.service, Some(Service::Refusing | Service::TimedOut))
            || self.topology.voter(self.own_id()).is_none()
            || self.has_conflict;
        self.topology
            .voter(self.topology.register.primary)
            .filter(|_| !is_cut_off && self.is_primary_acting())
    }

    /// Whether this node is the living primary.
    pub fn is_serving(self) -> bool {
        self.living_primary()
            .is_some_and(|primary| primary.id == self.own_id())
    }

    /// The state of this node.
    pub fn state(self) -> ClusterState {
        let id = self.own_id();
        let register = &self.topology.register;
        let is_voter = self.topology.voter(id).is_some();
        // A joining node is not a voter either, but it has no log.
        let has_joined = self.was_voter || self.coordinator.status().log_epoch > 0;
        let working = match self.coordinator.is_repairing() {
            true => ClusterState::Damaged,
            false => ClusterState::Ok,
        };
        match self.service {
            _ if self.has_conflict => ClusterState::Conflict,
            Some(Service::Open) => working,
            Some(Service::Paused) => ClusterState::Paused,
            Some(Service::Refusing | Service::TimedOut) => ClusterState::NoReplicas,
            None if register.epoch == 0 || !(is_voter || has_joined) => ClusterState::Forming,
            None if !is_voter => ClusterState::Removed,
            None if !self.is_primary_acting() => ClusterState::Electing,
            None if self.is_witness() || (register.members.contains(&id) && self.is_following) => working,
            None => ClusterState::Syncing,
        }
    }

    /// The voters, sorted by address. A node without a register lists only itself.
    pub fn rows(self) -> Vec<NodeRow> {
        if self.topology.register.version == 0 {
            return vec![self.row(self.own_id(), self.own_address().clone(), self.is_witness())];
        }
        let row = |voter: &Voter| self.row(voter.id, voter.address.clone(), voter.is_witness);
        self.topology.voters.iter().map(row).collect()
    }

    fn row(self, id: NodeId, address: Address, is_witness: bool) -> NodeRow {
        let register = &self.topology.register;
        let (status, silent_for) = self.report(id).unzip();
        let state = if register.version == 0 {
            NodeState::Forming
        } else if id == register.primary && self.is_primary_acting() {
            NodeState::Primary
        } else if silent_for.is_none_or(|age| age >= self.down_after) || self.coordinator.is_gone(id) {
            NodeState::Down
        } else if is_witness {
            NodeState::Witness
        } else if register.members.contains(&id) {
            NodeState::Member
        } else {
            NodeState::Syncing
        };
        // On the primary, an ack is newer than the last status.
        let acknowledged = self.coordinator.rules().acknowledged(id).lsn;
        NodeRow {
            id,
            address,
            is_witness,
            state,
            status,
            durable: status.unwrap_or_default().durable.max(acknowledged),
            silent_for,
            removal_reason: self.coordinator.removal_reason(id),
            rejoin_wait: self.coordinator.rejoin_wait(id),
        }
    }
}
