//! The timed decisions of a primary: read indexes, its service and switchovers. [`membership`] removes and adds members.

mod membership;
mod proposals;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use idem_link::Progress;
use idem_link::feeder::HEARTBEAT_EVERY;
use idem_protocol::NodeId;

use super::Rules;
use super::inputs::{LogState, Timeouts};
use super::pace::Pace;
use super::peers::Peers;
use super::probe::{Probe, RemovalReason};
use crate::register::Problem;

/// The primary abandons a switchover after this time, so that commands pause for less than a second. An unhealthy
/// primary changes the register then, and waits as long again for that.
const SWITCHOVER_MAX: Duration = Duration::from_millis(900);

/// An unhealthy primary whose handover has failed serves for this long before the next one.
const HANDOVER_REST: Duration = Duration::from_secs(5);

/// A primary whose disk has timed out stays silent for this many failover timeouts, so that a member replaces it.
const RESIGNATION_TIMEOUTS: u32 = 2;

/// Replies wait this many failover timeouts for the removal of a late member. Raft may first need a new leader.
const REMOVAL_TIMEOUTS: u32 = 2;

/// The primary's treatment of commands that read or write data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Commands run.
    Open,
    /// Commands wait for the end of a switchover. The node must append nothing.
    Paused,
    /// Commands get NOREPLICAS. Earlier replies still wait.
    Refusing,
    /// Commands get NOREPLICAS. Earlier replies have waited for the failover timeout, so the connections must close.
    TimedOut,
}

/// The reason why a switchover did not begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SwitchoverError {
    /// Only the primary can begin one.
    #[error("this node is not the primary")]
    NotPrimary,
    /// Another one has not ended.
    #[error("a switchover is already in progress")]
    InProgress,
    /// No suitable target exists.
    #[error("the target must be another member that is connected and not late")]
    NoTarget,
}

/// A move of the primary. Commands pause meanwhile, and the register changes once the members have every record.
#[derive(Clone, Copy, Debug)]
struct Switchover {
    target: NodeId,
    /// The register changes at this time anyway. That is safe, but clients lose the replies that still wait.
    forced_at: Option<Duration>,
    abandoned_at: Duration,
}

#[derive(Debug)]
pub(super) struct Supervisor {
    pub(super) timeouts: Timeouts,
    now: Duration,
    /// The time for which the local disk has made no progress.
    disk_delay: Duration,
    /// The primary sends no heartbeats and runs no commands until this time.
    resigned_until: Duration,
    primary_lacks_space: bool,
    probes: BTreeMap<NodeId, Probe>,
    /// The local syncs, compared with the slowest other member.
    pub(super) pace: Pace,
    /// The newest read index that has begun.
    pub(super) read_index: u64,
    heartbeat_at: Duration,
    /// The newest read index that a reply waits for.
    required_read_index: u64,
    switchover: Option<Switchover>,
    /// The earliest time for the next switchover that a problem causes.
    handover_at: Duration,
    problem: Option<Problem>,
}

impl Supervisor {
    pub(super) fn new(timeouts: Timeouts, now: Duration) -> Supervisor {
        Supervisor {
            timeouts,
            now,
            disk_delay: Duration::ZERO,
            resigned_until: now,
            primary_lacks_space: false,
            probes: BTreeMap::new(),
            pace: Pace::default(),
            read_index: 1,
            heartbeat_at: now,
            required_read_index: 0,
            switchover: None,
            handover_at: now,
            problem: None,
        }
    }

    pub(super) fn require_read_index(&mut self) -> u64 {
        self.required_read_index = self.read_index + 1;
        self.required_read_index
    }

    pub(super) fn set_connected(&mut self, node: NodeId, is_connected: bool) {
        if let Some(probe) = self.probes.get_mut(&node) {
            probe.is_disconnected = !is_connected;
        }
    }

    /// Issues a read index if one is due, measures the replicas and reports the primary's own progress.
    pub(super) fn tick(
        &mut self,
        rules: &mut Rules,
        data_nodes: &BTreeSet<NodeId>,
        log: LogState,
        now: Duration,
        disk_delay: Duration,
    ) {
        self.now = now;
        self.disk_delay = disk_delay;
        // Syncs that are too slow for any reply can still be frequent enough to keep the heartbeats going.
        if disk_delay >= self.timeouts.failover && rules.register().members.len() > 1 {
            self.resigned_until = now + RESIGNATION_TIMEOUTS * self.timeouts.failover;
        }
        self.switchover
            .take_if(|switchover| now >= switchover.abandoned_at);
        self.issue_read_index(rules);

        let head = Progress {
            lsn: log.written,
            read_index: self.read_index,
        };
        let own = Progress {
            lsn: log.synced,
            ..head
        };
        self.track_replicas(rules, data_nodes, head);
        self.time_acks(rules, data_nodes, head, own);
        let own = self.hold_back_for_joiners(rules, data_nodes, own);
        rules.acknowledge(rules.id(), own);
    }

    fn issue_read_index(&mut self, rules: &Rules) {
        // Without heartbeats, a member replaces this primary.
        if self.is_stalled() {
            return;
        }
        // One read index is in flight at a time, so that all waiting replies share the next one.
        let is_in_flight = rules.committed().read_index < self.read_index;
        let is_wanted = self.required_read_index > self.read_index && !is_in_flight;
        let is_heartbeat_due = self.now >= self.heartbeat_at + HEARTBEAT_EVERY;
        if is_wanted || is_heartbeat_due {
            self.read_index += 1;
            self.heartbeat_at = self.now;
        }
    }

    /// Keeps one probe for each other data node, and for each former voter that replies still wait for.
    fn track_replicas(&mut self, rules: &Rules, data_nodes: &BTreeSet<NodeId>, head: Progress) {
        let nodes = || {
            rules
                .awaited()
                .chain(data_nodes.iter().copied())
                .filter(|node| *node != rules.id())
        };
        self.probes.retain(|known, _| nodes().any(|node| node == *known));
        for node in nodes() {
            self.probes
                .entry(node)
                .or_insert_with(|| Probe::new(head, self.now));
        }
    }

    /// The primary has sent everything up to `head`, and has synced everything up to `own`.
    fn time_acks(&mut self, rules: &Rules, data_nodes: &BTreeSet<NodeId>, head: Progress, own: Progress) {
        let ack_of = |node: &NodeId| rules.acknowledged(*node);
        let other_members = rules
            .register()
            .members
            .iter()
            .filter(|node| **node != rules.id());
        let slowest_member = other_members
            .map(ack_of)
            .reduce(Progress::lowest)
            .unwrap_or_default();
        let fastest_replica = self
            .probes
            .keys()
            .map(ack_of)
            .fold(slowest_member, Progress::highest);
        let Supervisor { now, timeouts, .. } = *self;
        self.pace.observe(head, own, slowest_member, now, timeouts.lag);
        for (node, probe) in &mut self.probes {
            let ack = ack_of(node);
            probe.pace.observe(head, ack, fastest_replica, now, timeouts.lag);
            probe.tick(head, ack, rules.is_member(*node), now, timeouts);
            let other_replicas = data_nodes
                .iter()
                .filter(|other| **other != *node && **other != rules.id());
            let other_acks = other_replicas.map(ack_of).chain([own]);
            probe.compare(other_acks, rules.minimum(), now);
        }
    }

    /// Under steady load, a slightly slower node never has all committed records. The primary therefore lowers its
    /// `own` ack to that of a node that is close, which lets the node join.
    fn hold_back_for_joiners(
        &self,
        rules: &Rules,
        data_nodes: &BTreeSet<NodeId>,
        mut own: Progress,
    ) -> Progress {
        for (node, probe) in &self.probes {
            if !rules.is_member(*node)
                && probe.is_close(self.now, self.timeouts)
                && self.may_join(*node, rules, data_nodes)
            {
                own.lsn = own.lsn.min(rules.acknowledged(*node).lsn);
            }
        }
        own
    }

    /// Acts on known failures, which need no timeout: those of the other nodes, and this node's own `problem`.
    pub(super) fn react(&mut self, rules: &Rules, peers: &Peers, problem: Option<Problem>, log: LogState) {
        self.read_reports(rules, peers);
        self.problem = problem;
        self.primary_lacks_space = log.lacks_space;
        if let Some(problem) = problem
            && self.switchover.is_none()
            && self.now >= self.handover_at
        {
            self.begin_handover(rules, peers, problem, log);
        }
    }

    fn read_reports(&mut self, rules: &Rules, peers: &Peers) {
        for (node, probe) in &mut self.probes {
            // The primary's own link must be closed too. A firewall can reject only the other one.
            let has_link = rules.acknowledged(*node).read_index > 0;
            let has_ended = peers.gone.contains_key(node) && !has_link;
            let problem = peers.current(*node, self.now).and_then(|status| status.problem);
            probe.has_failed = has_ended
                || peers.is_older(*node)
                || matches!(
                    problem,
                    Some(Problem::Unreadable | Problem::Unwritable | Problem::Leaving)
                );
            probe.is_stalled = problem == Some(Problem::Stalled);
            probe.lacks_space = peers
                .reports
                .get(node)
                .is_some_and(|(status, at)| status.lacks_space && self.now - *at < self.timeouts.failover);
        }
    }

    /// Begins a switchover to the healthy member with the longest log, if one exists.
    fn begin_handover(&mut self, rules: &Rules, peers: &Peers, problem: Problem, log: LogState) {
        let is_fit = |node: &NodeId| match problem {
            // The members may share the slow disk. One that has synced the last records does not.
            Problem::Stalled => self.is_in_reach(*node) && rules.acknowledged(*node).lsn >= log.written,
            // The damage may be what keeps the member from following.
            Problem::Damaged => true,
            _ => self.is_in_reach(*node),
        };
        let members = rules.register().members.iter().copied();
        let successor = members
            .filter(is_fit)
            .filter_map(|node| Some((node, peers.current(node, self.now)?)))
            .filter(|(_, status)| status.is_healthy && status.has_caught_up)
            .max_by_key(|(node, status)| status.durable.max(rules.acknowledged(*node).lsn));
        let Some((target, _)) = successor else {
            return;
        };
        let forced_at = match problem {
            // A stalled primary cannot finish the commands that wait.
            Problem::Stalled => self.now,
            _ => self.now + SWITCHOVER_MAX,
        };
        let abandoned_at = forced_at + SWITCHOVER_MAX;
        self.handover_at = abandoned_at + HANDOVER_REST;
        self.switchover = Some(Switchover {
            target,
            forced_at: Some(forced_at),
            abandoned_at,
        });
    }

    fn is_stalled(&self) -> bool {
        self.disk_delay >= self.timeouts.member || self.now < self.resigned_until
    }

    /// The time for which `node` has owed an ack. It is zero for the primary itself.
    fn delay(&self, node: NodeId) -> Duration {
        self.probes
            .get(&node)
            .map_or(Duration::ZERO, |probe| probe.delay(self.now))
    }

    fn member_probes(&self, rules: &Rules) -> impl Iterator<Item = &Probe> {
        rules
            .register()
            .members
            .iter()
            .filter_map(|node| self.probes.get(node))
    }

    pub(super) fn ack_delay(&self, rules: &Rules) -> Duration {
        let delays = self.member_probes(rules).map(|probe| {
            probe
                .delay(self.now)
                .max(probe.last_delay.unwrap_or_default())
                .max(probe.pace.record_delay(self.now))
        });
        delays.max().unwrap_or_default()
    }

    /// The reason why `node` is not a member, or `Slow` for a slow member.
    pub(super) fn removal_reason(&self, node: NodeId, rules: &Rules) -> Option<RemovalReason> {
        let probe = self.probes.get(&node)?;
        let removal = probe.removal.filter(|_| !rules.is_member(node));
        match removal {
            // A slow disk can also miss a timeout.
            None | Some(RemovalReason::Late) if probe.pace.is_slow(self.now) => Some(RemovalReason::Slow),
            _ => removal,
        }
    }

    pub(super) fn replica_lacks_space(&self, node: NodeId) -> bool {
        self.probes.get(&node).is_some_and(|probe| probe.lacks_space)
    }

    fn is_in_reach(&self, node: NodeId) -> bool {
        self.probes
            .get(&node)
            .is_none_or(|probe| probe.is_in_reach(self.now, self.timeouts))
    }

    pub(super) fn members_in_reach(&self, rules: &Rules) -> impl Iterator<Item = NodeId> {
        rules
            .register()
            .members
            .iter()
            .copied()
            .filter(|node| self.is_in_reach(*node))
    }

    pub(super) fn service(&self, rules: &Rules) -> Service {
        // A node outside the members counts too. The primary adds it as soon as it is needed, so commands only wait.
        let replicas_in_reach = self.probes.keys().filter(|node| self.is_in_reach(**node)).count();
        let nodes_in_reach = replicas_in_reach + 1;
        let has_too_few =
            nodes_in_reach < rules.minimum() || rules.register().members.len() < rules.minimum();
        // A primary that hears no replica may itself be cut off.
        let patience = if replicas_in_reach > 0 {
            REMOVAL_TIMEOUTS * self.timeouts.failover
        } else {
            self.timeouts.failover
        };
        let has_disk_timed_out = self.now < self.resigned_until || self.disk_delay >= self.timeouts.failover;
        let has_member_timed_out = rules.awaited().any(|node| self.delay(node) >= patience);
        if has_disk_timed_out || has_member_timed_out {
            Service::TimedOut
        } else if self.switchover.is_some() {
            Service::Paused
        } else if has_too_few {
            Service::Refusing
        } else {
            Service::Open
        }
    }

    pub(super) fn begin_switchover(
        &mut self,
        rules: &Rules,
        peers: &Peers,
        wanted: Option<NodeId>,
    ) -> Result<NodeId, SwitchoverError> {
        if self.switchover.is_some() {
            return Err(SwitchoverError::InProgress);
        }
        let target = self
            .members_in_reach(rules)
            .filter(|node| *node != rules.id() && wanted.is_none_or(|wanted| wanted == *node))
            .max_by_key(|node| {
                let is_healthy = peers
                    .current(*node, self.now)
                    .is_none_or(|status| status.is_healthy);
                (is_healthy, rules.acknowledged(*node).lsn)
            })
            .ok_or(SwitchoverError::NoTarget)?;
        self.switchover = Some(Switchover {
            target,
            forced_at: None,
            abandoned_at: self.now + SWITCHOVER_MAX,
        });
        Ok(target)
    }
}
