//! Combines the rules, the election and the supervisor of one node.

use std::collections::BTreeSet;
use std::time::Duration;

use idem_link::Progress;
use idem_protocol::{Lsn, NodeId};

use super::Rules;
use super::election::Election;
use super::health::Health;
use super::inputs::{LogState, Timeouts};
use super::peers::Peers;
use super::probe::RemovalReason;
use super::supervisor::{Service, Supervisor, SwitchoverError};
use crate::register::{LogFormat, NodeStatus, Problem, Register, Voter, minimum_members};

/// The longest interval between two calls of [`Coordinator::tick`] on a running node.
pub const TICK_EVERY: Duration = Duration::from_millis(20);

/// A longer gap between ticks counts as this much. A node that was suspended must not blame the other nodes for it.
const GAP_MAX: Duration = Duration::from_millis(200);

/// An unanswered proposal is repeated at this interval.
const REPEAT_EVERY: Duration = Duration::from_millis(50);

/// The decisions of one cluster node.
///
/// The owner reports each event and then calls [`Coordinator::tick`]. Afterwards it sends the proposal, publishes
/// [`Coordinator::status`], and acts on its role:
///
/// * A primary sends [`Coordinator::read_index`] to the other nodes, releases replies up to [`Rules::committed`], and admits
///   commands by [`Coordinator::service`].
/// * A replica follows [`Rules::fence`].
#[derive(Debug)]
pub struct Coordinator {
    rules: Rules,
    timeouts: Timeouts,
    election: Election,
    health: Health,
    peers: Peers,
    /// Present from the primary's EpochStart on.
    supervisor: Option<Supervisor>,
    data_nodes: BTreeSet<NodeId>,
    minimum: usize,
    /// This process has compared its log with another node. An epoch that an earlier process asked for stays unused.
    may_lead: bool,
    /// See [`NodeStatus::has_caught_up`].
    has_caught_up: bool,
    /// The link to the primary is up.
    is_receiving: bool,
    /// See [`Coordinator::set_awaits_time`].
    awaits_time: bool,
    log: LogState,
    /// The caller's time at the last tick.
    ticked_at: Duration,
    /// The time without long gaps. All fields below use it.
    now: Duration,
    propose_at: Duration,
}

impl Coordinator {
    /// The state after a start, at time zero.
    pub fn new(rules: Rules, timeouts: Timeouts) -> Coordinator {
        Coordinator {
            rules,
            timeouts,
            election: Election::default(),
            health: Health::default(),
            peers: Peers::default(),
            supervisor: None,
            data_nodes: BTreeSet::new(),
            minimum: minimum_members(&[]),
            may_lead: false,
            has_caught_up: false,
            is_receiving: false,
            awaits_time: false,
            log: LogState::default(),
            ticked_at: Duration::ZERO,
            now: Duration::ZERO,
            propose_at: Duration::ZERO,
        }
    }

    /// The role, the register and the committed position.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Changes the timeouts from the next tick on.
    pub(crate) fn set_timeouts(&mut self, timeouts: Timeouts) {
        self.timeouts = timeouts;
    }

    /// Takes a committed register and the voters. Returns true for a new epoch; [`Rules::learn`] lists the caller's duties.
    #[must_use]
    pub fn learn(&mut self, register: &Register, voters: &[Voter]) -> bool {
        self.data_nodes = voters
            .iter()
            .filter(|voter| !voter.is_witness)
            .map(|voter| voter.id)
            .collect();
        self.minimum = minimum_members(voters);
        let is_voter = |node: &NodeId| voters.iter().any(|voter| voter.id == *node);
        self.peers.reports.retain(|node, _| is_voter(node));
        self.peers.gone.retain(|node, _| is_voter(node));
        self.propose_at = self.now;
        // The primary can add a node before that node has counted a heartbeat. Earlier silence says nothing about it.
        if !self.rules.is_member(self.rules.id()) {
            self.election.heard_at = self.now;
        }
        // An older primary knows no formats, and can name this node in a switchover. The other members then find the role vacant.
        let may_lead = self.may_lead && !self.lacks_followers_for(register);
        let is_new_epoch = self.rules.learn(register, may_lead);
        if is_new_epoch {
            self.supervisor = None;
            self.election.enter_epoch(self.now);
        }
        is_new_epoch
    }

    /// Whether `node` is a voter that holds data. Only such a node receives uncommitted records and can be a member.
    pub(crate) fn is_data_node(&self, node: NodeId) -> bool {
        self.data_nodes.contains(&node)
    }

    /// Takes the status report of another node.
    pub fn receive_status(&mut self, node: NodeId, status: NodeStatus) {
        // A node opens no link before its first report, so it could not have heard the primary.
        if self.peers.reports.is_empty() {
            self.election.heard_at = self.now;
        }
        self.peers.reports.insert(node, (status, self.now));
        self.peers.gone.remove(&node);
    }

    /// The process of another node has ended.
    pub fn note_gone(&mut self, node: NodeId) {
        self.peers.gone.insert(node, self.now);
    }

    /// Whether another node waits for a Seal.
    pub(crate) fn peer_needs_seal(&self) -> bool {
        let needs_seal = |node: &NodeId| {
            self.peers
                .current(*node, self.now)
                .is_some_and(|status| status.needs_seal)
        };
        self.peers.reports.keys().any(needs_seal)
    }

    /// On the primary: the time that the slowest member takes to acknowledge.
    pub fn ack_delay(&self) -> Duration {
        self.supervisor
            .as_ref()
            .map_or(Duration::ZERO, |supervisor| supervisor.ack_delay(&self.rules))
    }

    /// Whether the process of `node` has ended, and no other one has reported since.
    pub(crate) fn is_gone(&self, node: NodeId) -> bool {
        self.peers.gone.contains_key(&node)
    }

    /// The end of the records that the primary of this epoch is known to have committed.
    pub(crate) fn known_committed(&self) -> Lsn {
        let report = self
            .rules
            .fence()
            .and_then(|fence| self.peers.reports.get(&fence.primary));
        let report = report.filter(|(status, _)| status.log_epoch == self.rules.epoch());
        report.map_or(self.rules.committed().lsn, |(status, _)| status.committed)
    }

    /// The last report of another node, and its age.
    pub(crate) fn status_of(&self, node: NodeId) -> Option<(NodeStatus, Duration)> {
        self.peers
            .reports
            .get(&node)
            .map(|(status, at)| (*status, self.now - *at))
    }

    /// Whether this node has a damaged file. A more severe problem hides that in [`Coordinator::status`].
    pub(crate) fn is_repairing(&self) -> bool {
        self.log.is_repairing
    }

    /// This node's report, without its clocks.
    pub fn status(&self) -> NodeStatus {
        NodeStatus {
            version: self.rules.register().version,
            is_primary: self.rules.is_primary(),
            problem: self
                .health
                .problem
                .or(self.log.is_repairing.then_some(Problem::Damaged)),
            is_healthy: self.health.is_healthy(self.now),
            lacks_space: self.log.lacks_space,
            import_limit: self.log.import_limit,
            has_conflict: false,
            needs_seal: self.log.needs_seal,
            has_caught_up: self.has_caught_up && !self.lacks_followers(),
            log_epoch: self.log.epoch,
            durable: self.log.synced,
            is_log_final: !self.is_receiving
                && !self.rules.is_primary()
                && self.log.synced == self.log.appended,
            committed: self.rules.committed().lsn,
            clock: None,
            format: LogFormat::default(),
        }
    }

    /// The replica has received a heartbeat. The first one of a link does not count: a stalled primary sends it too.
    pub fn receive_heartbeat(&mut self) {
        self.election.heard_at = self.now;
    }

    /// The replica has synced the log up to the end that the primary's hello named.
    pub fn caught_up(&mut self) {
        self.may_lead = true;
        self.has_caught_up = true;
    }

    /// Whether the replica's link to the primary is up.
    pub fn set_receiving(&mut self, is_receiving: bool) {
        self.is_receiving = is_receiving;
    }

    /// Whether the node does not know the cluster's time yet. It then asks for no epoch: it could not begin that epoch,
    /// and the other members would replace it for its silence.
    pub(crate) fn set_awaits_time(&mut self, awaits_time: bool) {
        self.awaits_time = awaits_time;
    }

    /// Whether this restarted member waits for another member's log before it asks for the next epoch (rule 7).
    pub fn lacks_proof(&self) -> bool {
        self.election.lacks_proof
    }

    /// Whether this upgraded replica leaves the primary's role to the older nodes (rule 10).
    ///
    /// They could not follow it, so it would never have the minimum of members. With a witness, that minimum is the primary alone.
    pub fn lacks_followers(&self) -> bool {
        !self.rules.is_primary() && self.lacks_followers_for(self.rules.register())
    }

    fn lacks_followers_for(&self, register: &Register) -> bool {
        let needed = register.minimum.saturating_sub(1);
        self.peers.lacks_followers(&self.data_nodes, needed, self.now)
    }

    /// Makes this member ask for the next epoch without that proof, for `duration`. This can lose writes.
    pub fn force_election(&mut self, duration: Duration) {
        self.election.forced_until = self.now + duration;
    }

    /// The node is about to shut down. A primary begins a switchover, and a member gets itself removed.
    pub(crate) fn leave(&mut self) {
        self.health.is_leaving = true;
        // Without a suitable successor, the other nodes fail over when the process has ended.
        let _ = self.begin_switchover(None);
    }

    /// The primary has appended its EpochStart, which ends at `end`.
    pub fn begin_epoch(&mut self, end: Lsn) {
        self.rules.begin_epoch(end);
        self.has_caught_up = true;
        self.supervisor = Some(Supervisor::new(self.timeouts, self.now));
    }

    /// Takes an ack from a link of the current epoch. The ack of a replica that makes a whole copy must not be passed.
    pub fn acknowledge(&mut self, node: NodeId, progress: Progress) {
        if node != self.rules.id()
            && self.is_data_node(node)
            && let Some(supervisor) = &mut self.supervisor
        {
            supervisor.set_connected(node, true);
            self.rules.acknowledge(node, progress);
        }
    }

    /// A link on which `node` had acknowledged has ended.
    pub fn disconnect(&mut self, node: NodeId) {
        if let Some(supervisor) = &mut self.supervisor {
            supervisor.set_connected(node, false);
            self.rules.forget(node);
        }
    }

    /// Returns the read index that a reply without a record must wait for, or `None` on a replica. A later tick begins it.
    pub(crate) fn require_read_index(&mut self) -> Option<u64> {
        self.supervisor.as_mut().map(Supervisor::require_read_index)
    }

    /// The newest read index of this primary, or 0. Each increase needs a heartbeat to every data node.
    pub fn read_index(&self) -> u64 {
        self.supervisor
            .as_ref()
            .map_or(0, |supervisor| supervisor.read_index)
    }

    /// The treatment of data commands, or `None` on a replica.
    pub fn service(&self) -> Option<Service> {
        self.supervisor
            .as_ref()
            .map(|supervisor| supervisor.service(&self.rules))
    }

    /// Whether this primary has fewer members in reach than the minimum.
    pub(crate) fn lacks_members(&self) -> bool {
        self.supervisor
            .as_ref()
            .is_some_and(|supervisor| supervisor.members_in_reach(&self.rules).count() < self.rules.minimum())
    }

    /// Whether this primary cannot commit without a member that lacks space. It then keeps the remaining space for running operations.
    pub(crate) fn members_lack_space(&self) -> bool {
        self.supervisor.as_ref().is_some_and(|supervisor| {
            let members = || supervisor.members_in_reach(&self.rules);
            let lacking = members()
                .filter(|node| supervisor.replica_lacks_space(*node))
                .count();
            let with_space = members().count() - lacking;
            lacking > 0 && with_space < self.rules.minimum()
        })
    }

    /// On the primary: the reason why `node` is not a member, or `Slow` for a slow member.
    pub fn removal_reason(&self, node: NodeId) -> Option<RemovalReason> {
        self.supervisor.as_ref()?.removal_reason(node, &self.rules)
    }

    /// On the primary: the time for which the removed `node` must still keep up. It is zero for any other node.
    pub fn rejoin_wait(&self, node: NodeId) -> Duration {
        self.supervisor.as_ref().map_or(Duration::ZERO, |supervisor| {
            supervisor.rejoin_wait(node, &self.rules)
        })
    }

    /// Begins to move the primary to `target`, or to the most current member, and returns that node. The switchover has
    /// timed out if the service leaves [`Service::Paused`] in the same epoch.
    pub fn begin_switchover(&mut self, target: Option<NodeId>) -> Result<NodeId, SwitchoverError> {
        self.supervisor
            .as_mut()
            .ok_or(SwitchoverError::NotPrimary)?
            .begin_switchover(&self.rules, &self.peers, target)
    }

    /// The part of a tick that commits records and times the acks.
    pub(crate) fn measure(&mut self, time: Duration, log: LogState) {
        self.now += time.saturating_sub(self.ticked_at).min(GAP_MAX);
        self.ticked_at = self.ticked_at.max(time);
        let old = std::mem::replace(&mut self.log, log);
        self.health.is_slow = self
            .supervisor
            .as_ref()
            .is_some_and(|supervisor| supervisor.pace.is_slow(self.now));
        self.health.tick(old, log, self.now, self.timeouts.member);
        if let Some(supervisor) = &mut self.supervisor {
            supervisor.timeouts = self.timeouts;
            supervisor.tick(
                &mut self.rules,
                &self.data_nodes,
                log,
                self.now,
                self.health.disk_delay,
            );
        }
    }

    /// Advances to `time`, the monotonic time since the start. Returns a proposal for the register, which may get lost.
    #[must_use]
    pub fn tick(&mut self, time: Duration, log: LogState) -> Option<Register> {
        self.measure(time, log);
        if let Some(supervisor) = &mut self.supervisor {
            supervisor.react(&self.rules, &self.peers, self.health.problem, log);
        }
        self.election.has_committed |= self.known_committed() > Lsn::ZERO;
        if self.now < self.propose_at || !self.is_data_node(self.rules.id()) {
            return None;
        }
        let lacks_followers = self.lacks_followers();
        let proposal = match &mut self.supervisor {
            Some(supervisor) => supervisor.proposal(&mut self.rules, &self.data_nodes, log, self.minimum)?,
            None if self.rules.is_primary() => return None,
            None if lacks_followers => {
                // A forced election would not help either.
                self.election.lacks_proof = false;
                return None;
            }
            None => {
                let own = self.status();
                let proposal = self.election.proposal(
                    &self.rules,
                    own,
                    &self.peers,
                    self.now,
                    self.timeouts.failover,
                )?;
                if self.awaits_time {
                    return None;
                }
                proposal
            }
        };
        self.may_lead = true;
        self.propose_at = self.now + REPEAT_EVERY;
        Some(proposal)
    }
}
