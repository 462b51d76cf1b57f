//! The roles of a cluster node. The [`Coordinator`] knows the rules, and this module acts on them.

mod admission;
mod links;
mod overview;
mod primary;
mod tick;
mod time_vote;

use std::time::Duration;

use idem_link::NodeList;
use idem_protocol::control::{self, Control};
use idem_protocol::{Address, Epoch, NodeId};

pub use self::admission::{Access, Admission};
pub use self::overview::{ClusterState, NodeRow, NodeState, Overview};
pub use self::time_vote::WrongClocks;
use self::time_vote::{TimeVote, follow_as_witness};
use super::announcer::Announcer;
use super::changes::PendingChanges;
use super::control_change::ControlChange;
use super::downstream::{Downstream, Peer};
use super::effect::{Effect, Level, Terms};
use super::event::Event;
use super::local::Local;
use super::upstream::{LinkState, Upstream};
use crate::failover::{BrokenRule, Coordinator, Rules, Service, Timeouts};
use crate::register::{Problem, Topology};

/// The facts about a cluster node that its control file lacks.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// This node's address in the cluster.
    pub address: Address,
    /// The node holds no data.
    pub is_witness: bool,
    /// False after a truncation found no snapshot or log start below its lsn. The node then copies everything.
    pub can_truncate: bool,
    /// DELIBERATE BUG: the rule to violate. It has no effect without the `sabotage` feature.
    pub broken_rule: Option<BrokenRule>,
}

#[derive(Debug)]
enum ClusterRole {
    /// The node has no primary to follow. A witness always has this role.
    Idle,
    /// The register names another node.
    Follower(Box<Upstream>),
    /// The register names this node, which waits for the cluster's time, or for log space for its EpochStart.
    Elected,
    /// The node has begun its epoch. It may have been replaced without knowing it.
    Primary(Service),
    /// The node has seen two registers that contradict each other. It does nothing until an operator restarts it.
    Conflict,
}

#[derive(Debug)]
pub(super) struct ClusterNode {
    role: ClusterRole,
    settings: ClusterSettings,
    coordinator: Coordinator,
    /// The register has version 0 until the node belongs to a cluster.
    topology: Topology,
    started: Duration,
    /// The time of the last whole tick. An event that may need a decision clears it.
    pub(super) decided_at: Option<Duration>,
    /// A peer has reached this process at its address. A running copy of a member must not acknowledge in its name.
    is_reachable: bool,
    /// The node has been a voter since this start.
    was_voter: bool,
    /// The node was the primary. Its clients expect current data, but its log may lack writes or hold unacknowledged ones.
    may_be_outdated: bool,
    /// The coordinator's read index restarts in each epoch. Connections count across epochs, from this base.
    read_index_base: u64,
    confirmed_read_index: u64,
    changes: PendingChanges,
    announcer: Announcer,
    time_vote: TimeVote,
    /// The problem that the log has named last.
    logged_problem: Option<Problem>,
    /// The log says that this restarted member waits for another one.
    has_logged_wait: bool,
    /// The log says that this upgraded node does not take the primary's role.
    has_logged_upgrade: bool,
    /// The control file says that the node belongs to a cluster.
    is_role_stored: bool,
}

impl ClusterNode {
    pub(super) fn new(settings: ClusterSettings, control: &Control, now: Duration) -> ClusterNode {
        let rules = Rules::new(control.node, control.newest_epoch.number);
        let rules = rules.with_broken_rule(settings.broken_rule);
        ClusterNode {
            role: ClusterRole::Idle,
            settings,
            coordinator: Coordinator::new(rules, Timeouts::default()),
            topology: Topology::default(),
            started: now,
            decided_at: None,
            is_reachable: false,
            was_voter: false,
            may_be_outdated: control
                .history
                .last()
                .is_some_and(|entry| entry.node == control.node),
            read_index_base: 0,
            confirmed_read_index: 0,
            changes: PendingChanges::default(),
            announcer: Announcer::default(),
            time_vote: TimeVote::default(),
            logged_problem: None,
            has_logged_wait: false,
            has_logged_upgrade: false,
            is_role_stored: control.role == control::Role::ClusterNode,
        }
    }

    pub(super) fn handle(&mut self, event: Event, downstream: &mut Downstream, local: &mut Local) {
        match event {
            // Acting on an older register is always safe. The next start gets the newest one.
            Event::Topology(_) | Event::Status(..)
                if local.is_closing || matches!(self.role, ClusterRole::Conflict) => {}
            Event::Topology(topology) => self.learn(topology, downstream, local),
            Event::Status(node, status) => {
                self.coordinator.receive_status(node, status);
                self.is_reachable = true;
                if let Some(clock) = status.clock {
                    self.time_vote.receive(node, clock, local.inputs.now);
                    if self.settings.is_witness && node == self.topology.register.primary {
                        follow_as_witness(clock, local);
                    }
                }
            }
            Event::Gone(node) => self.coordinator.note_gone(node),
            Event::Conflict(text) => {
                local.log(
                    Level::Error,
                    format!(
                        "{text}, so some nodes have started from old copies of their directories. \
                    This node keeps its data and stops serving. `walctl merge` copies missing records back; see undo-a-deletion.md"
                    ),
                );
                self.end_role("the registers are in conflict", downstream, local);
                self.role = ClusterRole::Conflict;
            }
            Event::Change { client, change } => {
                let primary = self
                    .overview(local)
                    .living_primary()
                    .map(|voter| voter.address.to_string());
                self.changes
                    .begin(client, change, &mut self.coordinator, primary, local);
            }
            Event::VotersChanged(number, result) => self.changes.finish(number, result, local),
            Event::Leave => self.coordinator.leave(),
            _ => unreachable!("the event is not specific to a cluster"),
        }
    }

    fn learn(&mut self, topology: Topology, downstream: &mut Downstream, local: &mut Local) {
        if !self.is_role_stored {
            self.is_role_stored = true;
            local.emit(Effect::Store(ControlChange::ClusterRole));
        }
        let old = std::mem::replace(&mut self.topology, topology);
        let Topology { register, voters, .. } = &self.topology;
        self.time_vote.retain_voters(&self.topology);
        self.was_voter |= self.topology.voter(local.id).is_some();
        if old.register != *register {
            local.log(Level::Info, self.topology.describe());
        }
        let have_voters_changed = old.voters != *voters;
        if self.coordinator.learn(register, voters) {
            self.enter_epoch(downstream, local);
        }
        for node in old.register.members.difference(&self.topology.register.members) {
            if let Some(reason) = self.coordinator.removal_reason(*node) {
                let name = self.topology.name(*node);
                local.log(
                    Level::Warn,
                    format!("the primary has removed the member {name}: {}", reason.name()),
                );
            }
        }
        // Only a hello carries the addresses of the voters to an external replica.
        downstream.close("the voters have changed", local, |link| match link.peer {
            Peer::DataNode(node) => !self.is_data_node(node),
            Peer::External { .. } => have_voters_changed,
        });
    }

    fn end_role(&mut self, reason: &str, downstream: &mut Downstream, local: &mut Local) {
        match std::mem::replace(&mut self.role, ClusterRole::Idle) {
            ClusterRole::Primary(service) => self.step_down(service, local),
            ClusterRole::Follower(mut upstream) => upstream.close(local),
            ClusterRole::Idle | ClusterRole::Elected | ClusterRole::Conflict => {}
        }
        downstream.close(reason, local, |_| true);
    }

    /// Rule 3. No link of an older epoch survives, so every later record and ack belongs to the new one.
    fn enter_epoch(&mut self, downstream: &mut Downstream, local: &mut Local) {
        self.end_role("a new epoch has begun", downstream, local);
        assert!(
            downstream.is_empty() && self.upstream().is_none(),
            "no link outlives its epoch"
        );
        self.read_index_base = self.confirmed_read_index;
        if self.coordinator.rules().is_primary() {
            self.role = ClusterRole::Elected;
        }
    }

    /// Rule 3: returns true once the epoch is on disk. The node must not act in it before.
    ///
    /// The store blocks all clients, so it waits while the disk is busy. The clients of a primary that was replaced for
    /// its frozen disk would otherwise hang, instead of finding the new one.
    fn store_epoch(&self, local: &mut Local) -> bool {
        let number = self.coordinator.rules().epoch();
        let log = local.inputs.log;
        let is_disk_idle = log.synced == log.appended;
        if local.newest_epoch.number < number && is_disk_idle && !local.is_closing {
            // The nonce is not known before the EpochStart.
            local.newest_epoch = Epoch { number, nonce: 0 };
            local.emit(Effect::Store(ControlChange::Epoch(local.newest_epoch)));
        }
        local.newest_epoch.number >= number
    }

    /// Keeps a link to the register's primary, and tells the coordinator whether that primary is alive.
    fn follow(&mut self, local: &mut Local) {
        assert!(
            local.newest_epoch.number >= self.coordinator.rules().epoch(),
            "a node stores an epoch before it follows its primary"
        );
        let may_follow = self.is_reachable && self.is_data_node(local.id);
        let fence = self.coordinator.rules().fence().filter(|_| may_follow);
        let Some((fence, primary)) =
            fence.and_then(|fence| Some((fence, self.topology.voter(fence.primary)?)))
        else {
            if let ClusterRole::Follower(mut upstream) = std::mem::replace(&mut self.role, ClusterRole::Idle)
            {
                upstream.close(local);
            }
            return;
        };
        let terms = Terms::ClusterNode {
            fence,
            peer_port: primary.peer_port,
            // The start after a truncation would refuse a damaged log.
            can_truncate: self.settings.can_truncate && !local.inputs.log.is_damaged,
            committed: local.floor.lsn(),
        };
        // A new epoch ends this role, and a voter keeps its address, so an existing link has the right primary.
        if let ClusterRole::Idle = self.role {
            let upstream = Upstream::new(
                primary.address.clone(),
                NodeList::default(),
                terms,
                local.inputs.now,
            );
            self.role = ClusterRole::Follower(Box::new(upstream));
        }
        let ClusterRole::Follower(upstream) = &mut self.role else {
            return;
        };
        upstream.set_terms(terms);
        upstream.tick(local);
        let is_silent = upstream.silent_for(local.inputs.now) >= local.inputs.timeouts.failover;
        match upstream.state() {
            // After a partition, a new connection is faster than the back-off of TCP.
            LinkState::Up if is_silent && self.coordinator.status().can_write() => {
                upstream.time_out("the primary sent no heartbeat within failover-timeout-ms", local);
            }
            _ if upstream.has_caught_up(local) => {
                self.coordinator.caught_up();
                self.may_be_outdated = false;
                self.settings.can_truncate = true;
            }
            _ => {}
        }
    }

    pub(super) fn require_read_index(&mut self) -> Option<u64> {
        self.service()?;
        Some(self.read_index_base + self.coordinator.require_read_index()?)
    }

    pub(super) fn upstream_mut(&mut self) -> Option<&mut Upstream> {
        match &mut self.role {
            ClusterRole::Follower(upstream) => Some(upstream),
            _ => None,
        }
    }

    pub(super) fn upstream(&self) -> Option<&Upstream> {
        match &self.role {
            ClusterRole::Follower(upstream) => Some(upstream),
            _ => None,
        }
    }

    /// The service as of the last tick, or `None` unless the node is the primary.
    pub(super) fn service(&self) -> Option<Service> {
        match self.role {
            ClusterRole::Primary(service) => Some(service),
            _ => None,
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.service() == Some(Service::Paused)
    }

    pub(super) fn is_data_node(&self, node: NodeId) -> bool {
        self.coordinator.is_data_node(node)
    }

    pub(super) fn wrong_clocks(&self, local: &Local) -> WrongClocks {
        self.time_vote.wrong_clocks(&self.topology, local)
    }

    pub(super) fn confirmed_read_index(&self) -> u64 {
        self.confirmed_read_index
    }

    pub(super) fn overview(&self, local: &Local) -> Overview<'_> {
        let now = local.inputs.now;
        let down_after = local.inputs.timeouts.member;
        let is_following =
            |link: &Upstream| link.state() == LinkState::Up && link.silent_for(now) < down_after;
        Overview {
            address: &self.settings.address,
            is_witness: self.settings.is_witness,
            coordinator: &self.coordinator,
            topology: &self.topology,
            service: self.service(),
            floor: local.floor.lsn(),
            is_following: self.upstream().is_some_and(is_following),
            has_conflict: matches!(self.role, ClusterRole::Conflict)
                || self.upstream().is_some_and(Upstream::has_conflict),
            was_voter: self.was_voter,
            may_be_outdated: self.may_be_outdated,
            down_after,
        }
    }
}
