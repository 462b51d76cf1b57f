//! The state of a cluster node. Commands read it, and the core changes it.

use std::time::{Duration, Instant};

use idem_cluster::failover::{Coordinator, Rules, Service, Timeouts};
use idem_cluster::{Consensus, View};
use idem_engine::{Node, Request};
use idem_protocol::command::{CommandId, Flags, SubcommandId};
use idem_protocol::control::{Control, PENDING_UNPROVEN, Role};
use idem_protocol::{Lsn, NodeId};
use idem_replica::Address;

use super::changes::PendingChanges;
use super::discovery::Announced;
use super::service_names::ServiceNames;
use crate::config::Options;

// idem-client resends a command after NOREPLICAS only if the text says "not executed".
const TOO_FEW_MEMBERS: &str = "NOREPLICAS Too few members of the cluster are in reach; the command was not executed. NODES shows their state.";
const UNCONFIRMED: &str = "NOREPLICAS This node was a primary and has not caught up with the cluster; the command was not executed.";
const NO_COPY: &str =
    "LOADING This node has no copy of the cluster's data yet. NODES shows the state of the cluster.";
const WITNESS: &str = "ERR This node is a witness and holds no data. NODES shows the primary.";

/// The arguments of [`Cluster::new`].
pub struct ClusterParts {
    /// The running Raft thread.
    pub consensus: Consensus,
    /// This node's address in the cluster.
    pub address: Address,
    /// The node holds no data.
    pub is_witness: bool,
    /// False after a truncation found no snapshot or log start below its lsn. The node then copies everything.
    pub can_truncate: bool,
    /// DELIBERATE BUG: the rule to violate.
    #[cfg(feature = "sabotage")]
    pub fault: Option<idem_cluster::failover::Fault>,
}

/// One node's view of its cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The Raft thread.
    pub consensus: Consensus,
    /// The rules.
    pub coordinator: Coordinator,
    /// The newest known register and voters. The register has version 0 until the node belongs to a cluster.
    pub view: View,
    /// This node's address.
    pub address: Address,
    /// The node holds no data.
    pub is_witness: bool,
    /// The restart must truncate the log at this lsn.
    pub truncate_at: Option<Lsn>,
    /// The node cannot form or join the cluster, for this reason. The server must exit.
    pub refusal: Option<String>,
    pub(crate) can_truncate: bool,
    /// The time of the next timer for the coordinator.
    pub(crate) tick_at: Instant,
    /// A peer has reached this process at its address. A running copy of a member must not acknowledge in its name.
    pub(super) is_recognized: bool,
    pub(super) started: Instant,
    /// The service as of the last tick.
    pub(super) service: Option<Service>,
    /// Rounds restart in each epoch. Connections count them across epochs, from this base.
    pub(super) round_base: u64,
    pub(crate) confirmed_round: u64,
    /// The node was the primary. Its clients expect current data, but its log may lack writes or hold unacknowledged ones.
    pub(super) may_be_outdated: bool,
    /// The commands that wait for a change of the cluster.
    pub(super) changes: PendingChanges,
    /// The service names that Sentinel clients have used.
    pub(crate) service_names: ServiceNames,
    /// The last living primary that subscribers know of.
    pub(super) announced: Option<Announced>,
    /// The node has been a voter since this start.
    pub(super) was_voter: bool,
    /// Copies of control file fields.
    pub(super) is_role_stored: bool,
    pub(super) is_unproven_stored: bool,
}

/// The treatment of one command.
pub(crate) enum Admission {
    Run,
    Pause,
    Refuse(&'static str),
}

impl Cluster {
    /// The state after a start with the control file `control`.
    pub fn new(parts: ClusterParts, control: &Control, options: &Options) -> Cluster {
        #[cfg_attr(not(feature = "sabotage"), allow(unused_mut))]
        let mut rules = Rules::new(control.node, control.newest_epoch.number);
        #[cfg(feature = "sabotage")]
        parts.fault.inspect(|fault| rules.inject(*fault));
        let (now, is_unproven) = (Instant::now(), control.pending_change == PENDING_UNPROVEN);
        Cluster {
            consensus: parts.consensus,
            coordinator: Coordinator::new(rules, timeouts(options), is_unproven),
            view: View::default(),
            address: parts.address,
            is_witness: parts.is_witness,
            truncate_at: None,
            refusal: None,
            can_truncate: parts.can_truncate,
            tick_at: now,
            is_recognized: false,
            started: now,
            service: None,
            changes: PendingChanges::default(),
            service_names: ServiceNames::default(),
            announced: None,
            was_voter: false,
            round_base: 0,
            confirmed_round: 0,
            may_be_outdated: control
                .history
                .last()
                .is_some_and(|entry| entry.node == control.node),
            is_role_stored: control.role == Role::ClusterNode,
            is_unproven_stored: is_unproven,
        }
    }

    /// The address of a voter.
    pub fn address_of(&self, node: NodeId) -> Option<Address> {
        self.view
            .voters
            .iter()
            .find(|voter| voter.id == node)?
            .address
            .parse()
            .ok()
    }

    /// The address of a voter, or the id of any other node.
    pub(super) fn name(&self, node: NodeId) -> String {
        self.address_of(node)
            .map_or_else(|| node.to_string(), |address| address.to_string())
    }

    /// Whether a switchover forbids new records.
    pub(crate) fn is_paused(&self) -> bool {
        self.service == Some(Service::Paused)
    }

    /// Whether this former primary refuses reads until it has caught up.
    pub(crate) fn refuses_outdated_reads(&self) -> bool {
        self.service.is_none() && self.may_be_outdated
    }

    /// The round that a reply without a record waits for, or `None` on a replica. The caller must wake the core.
    pub(crate) fn require_round(&mut self) -> Option<u64> {
        Some(self.round_base + self.coordinator.require_round()?)
    }

    /// Decides before the engine sees the command. Commands that reveal no data always run.
    pub(crate) fn admit(&self, request: Request<'_>, node: &Node) -> Admission {
        let uses_data = request
            .route
            .flags()
            .intersects(Flags::WRITE.with(Flags::READONLY));
        let may_wait = uses_data
            || request.route.spec.id == CommandId::Exec
            || request.subcommand() == Some(SubcommandId::SlowlogGet);
        match self.service {
            _ if !may_wait => Admission::Run,
            Some(Service::Open) => Admission::Run,
            Some(Service::Paused) => Admission::Pause,
            Some(Service::Refusing | Service::Stuck) => Admission::Refuse(TOO_FEW_MEMBERS),
            None if self.may_be_outdated && request.route.spec.id == CommandId::Exec => {
                Admission::Refuse(UNCONFIRMED)
            }
            // The engine replies READONLY to a write.
            None if request.may_write() || !uses_data => Admission::Run,
            None if self.is_witness => Admission::Refuse(WITNESS),
            None if node.appended() == Lsn::ZERO => Admission::Refuse(NO_COPY),
            None if self.may_be_outdated => Admission::Refuse(UNCONFIRMED),
            None => Admission::Run,
        }
    }
}

pub(super) fn timeouts(options: &Options) -> Timeouts {
    Timeouts {
        member: Duration::from_millis(options.member_timeout_ms),
        failover: Duration::from_millis(options.failover_timeout_ms),
    }
}
