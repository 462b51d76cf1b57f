//! The questions that commands and connections ask the state machine. Only a required read index changes it.

use idem_protocol::{Address, Epoch, Lsn, NodeId, UnixMs};

use super::cluster_node::WrongClocks;
use super::cluster_node::{Access, Admission, ClusterNode, Overview};
use super::control_change::ControlChange;
use super::downstream::ConnectedReplica;
use super::sync_replicas::{SyncReplicas, TOO_FEW_REPLICAS};
use super::upstream::Upstream;
use super::{Role, RoleMachine};

/// The limit for replicas. Observers count against it too. Each link takes a thread and up to four of the log's descriptors.
pub const REPLICAS_MAX: u8 = 10;

/// On a cluster node, the links between the voters take the other descriptors.
const EXTERNAL_LINKS_MAX: usize = 4;

impl RoleMachine {
    pub(super) fn cluster_node(&self) -> Option<&ClusterNode> {
        match &self.role {
            Role::ClusterNode(node) => Some(node),
            _ => None,
        }
    }

    /// The id of this node's data directory.
    pub fn node_id(&self) -> NodeId {
        self.local.id
    }

    /// Whether this node has begun `epoch`, the last one of its log, as the primary.
    pub fn has_begun(&self, epoch: Epoch) -> bool {
        self.local.own_epoch == Some(epoch)
    }

    /// Whether the register decides this node's role.
    #[inline]
    pub fn is_cluster_node(&self) -> bool {
        matches!(self.role, Role::ClusterNode(_))
    }

    /// Whether the node has neither followed nor been a primary since its start. Its clock may then be wrong by any amount.
    pub fn doubts_clock(&self) -> bool {
        self.local.doubts_clock
    }

    /// The time by which the node may remove expired files: the server's `time`, or `log_time` while the node doubts its clock.
    pub fn trusted_time(&self, time: UnixMs, log_time: UnixMs) -> UnixMs {
        if self.doubts_clock() { log_time } else { time }
    }

    /// The voters whose wall clocks differ by over a minute.
    pub fn wrong_clocks(&self) -> WrongClocks {
        self.cluster_node()
            .map_or_else(WrongClocks::default, |node| node.wrong_clocks(&self.local))
    }

    fn sync_replicas(&self) -> Option<&SyncReplicas> {
        match &self.role {
            Role::Primary(sync) => sync.as_ref(),
            _ => None,
        }
    }

    /// The number of replicas that this server's replies wait for while it is the primary.
    pub fn required_replicas(&self) -> u8 {
        self.local.pairing.required()
    }

    /// The number in the control file. It exceeds [`RoleMachine::required_replicas`] while a pair's primary serves alone.
    pub fn stored_replicas(&self) -> u8 {
        self.local.pairing.stored_number()
    }

    /// Whether this replica's primary has last said that it has every record that a client has seen.
    pub fn is_counted(&self) -> bool {
        self.local.pairing.is_counted()
    }

    /// Whether a promotion of this replica needs the operator's acceptance of a loss. With a configured number, the operator has
    /// chosen the risk already. An external replica never counts.
    pub fn is_promotion_risky(&self) -> bool {
        self.upstream().is_some_and(Upstream::can_be_counted)
            && self.local.pairing.is_auto()
            && !self.is_counted()
    }

    /// The number of further replicas that this primary needs for `sync-replicas`. Above 0, it refuses data commands.
    pub fn missing_replicas(&self) -> usize {
        self.sync_replicas().map_or(0, SyncReplicas::missing)
    }

    /// Whether this primary accepts only completions, because it needs the acks of a replica or a member whose disk is nearly full.
    pub fn limits_writes(&self) -> bool {
        self.local.limits_writes()
    }

    /// Whether a replica that `sync-replicas` counts has a nearly full disk.
    pub(super) fn replicas_lack_space(&self) -> bool {
        self.sync_replicas()
            .is_some_and(|sync| sync.lacks_space(&self.downstream))
    }

    /// Whether the primary's replies may wait for this node, so that it must use its last disk space for completions.
    ///
    /// A replica can begin to count at any moment, unless its own `sync-replicas` is 0. Both servers need the same option.
    pub fn is_awaited(&self) -> bool {
        match self.cluster() {
            Some(cluster) => cluster.is_member(),
            None => {
                let pairing = &self.local.pairing;
                self.upstream().is_some_and(Upstream::can_be_counted)
                    && (pairing.is_auto() || pairing.required() > 0)
            }
        }
    }

    /// Whether a reply that reveals the log up to `end` still waits for `sync-replicas`, and is likely to get its acks.
    pub fn expects_acks(&self, end: Lsn) -> bool {
        self.sync_replicas().is_some_and(|sync| sync.expects_acks(end))
    }

    /// Whether [`RoleMachine::admit`] can keep any command from running. A single server saves the question.
    #[inline]
    pub fn limits_commands(&self) -> bool {
        matches!(self.role, Role::ClusterNode(_) | Role::Primary(Some(_)))
    }

    /// Decides whether a command may run. `appended` is the end of the log.
    pub fn admit(&self, access: Access, appended: Lsn) -> Admission {
        match self.cluster_node() {
            Some(node) => node.overview(&self.local).admit(access, appended),
            None if self.missing_replicas() > 0 => Admission::Refuse(TOO_FEW_REPLICAS),
            None => Admission::Run,
        }
    }

    /// Returns the read index that a reply must wait for, if any. The reply depends on the lsn `depends_on`, and the log
    /// ended at `appended_before` before its command. The driver must tick soon, to send the read index.
    #[inline]
    pub fn require_read_index(&mut self, depends_on: Lsn, appended_before: Lsn) -> Option<u64> {
        // Without a record of its own, a reply could come from a primary that was already replaced.
        let reveals_data = depends_on > Lsn::ZERO;
        let has_own_record = depends_on > appended_before;
        match &mut self.role {
            Role::ClusterNode(node) if reveals_data && !has_own_record => node.require_read_index(),
            _ => None,
        }
    }

    /// The newest read index that every member has confirmed. It never decreases.
    pub fn confirmed_read_index(&self) -> u64 {
        self.cluster_node().map_or(0, ClusterNode::confirmed_read_index)
    }

    /// Whether a switchover forbids new records. It waits until the members have every record.
    pub fn is_paused(&self) -> bool {
        self.cluster_node().is_some_and(ClusterNode::is_paused)
    }

    /// The cluster as this node saw it at the last event, or `None` outside a cluster.
    pub fn cluster(&self) -> Option<Overview<'_>> {
        Some(self.cluster_node()?.overview(&self.local))
    }

    /// The primary that this node follows or tries to follow.
    pub fn upstream(&self) -> Option<&Upstream> {
        match &self.role {
            Role::Replica(upstream) => Some(upstream),
            Role::ClusterNode(node) => node.upstream(),
            Role::Primary(_) | Role::Promoting => None,
        }
    }

    /// Whether this replica's disk had no room for the next record or for an EpochStart at the last event.
    pub fn is_replica_unwritable(&self) -> bool {
        self.upstream().is_some() && self.local.inputs.log.is_unwritable
    }

    /// Whether any replica or observer is connected.
    pub fn has_incoming_links(&self) -> bool {
        !self.downstream.is_empty()
    }

    /// The connected replicas, oldest link first.
    pub fn replicas(&self) -> impl Iterator<Item = &ConnectedReplica> {
        self.downstream.replicas()
    }

    /// The number of connected replicas that do not count, because others have taken their place.
    pub fn replaced_replicas(&self) -> usize {
        self.replicas()
            .filter(|replica| replica.is_replaced(&self.local))
            .count()
    }

    /// The replicas outside the cluster whose links still work. A second link with one of these ids comes from another server.
    pub fn live_replicas(&self) -> Vec<NodeId> {
        self.downstream.live_replicas(&self.local).collect()
    }

    /// The address of each server that is refused because it has the id of a replica, after the address of that replica.
    pub fn refused_copies(&self) -> impl Iterator<Item = (&Address, &str)> {
        self.downstream.refused_copies(&self.local)
    }

    /// Whether any replica has connected since this node's start or promotion.
    pub fn has_had_replica(&self) -> bool {
        self.downstream.has_had_replica
    }

    /// Whether every replica that follows this node has synced the log up to `lsn`.
    pub fn are_replicas_at(&self, lsn: Lsn) -> bool {
        self.replicas()
            .all(|replica| replica.is_copying || replica.durable >= lsn)
    }

    /// Checks for room for another link that is not from a data node of this cluster.
    ///
    /// # Errors
    /// The message names the limit.
    pub fn check_link_limit(&self) -> Result<(), String> {
        let limit = if self.is_cluster_node() {
            EXTERNAL_LINKS_MAX
        } else {
            usize::from(REPLICAS_MAX)
        };
        if self.downstream.external_count() >= limit {
            return Err(format!("the server already has {limit} replication links"));
        }
        Ok(())
    }

    /// The change that REPLICAOF must store before it replies. [`Event::ReplicaOf`](super::Event::ReplicaOf) follows.
    pub fn replica_of(&self, primary: Option<&Address>) -> ControlChange {
        let nodes = |address| self.upstream().map(|upstream| upstream.nodes_with(address));
        ControlChange::ReplicaOf(primary.map(|address| nodes(address).unwrap_or_default().join(address)))
    }
}
