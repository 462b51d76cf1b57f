//! The timed decisions of a primary: read indexes, late, slow and new members, and switchovers.

mod proposals;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use idem_link::Progress;
use idem_link::feeder::HEARTBEAT_EVERY;
use idem_protocol::NodeId;

use super::inputs::{LogState, Timeouts};
use super::pace::Pace;
use super::peers::Peers;
use super::probe::{Probe, Removal};
use super::rules::Rules;
use crate::register::Problem;

/// The primary abandons a switchover after this time, so that commands pause for less than a second. An unhealthy
/// primary changes the register then, and waits as long again for that.
const SWITCHOVER_MAX: Duration = Duration::from_millis(900);

/// An unhealthy primary whose handover has failed serves for this long before the next one.
const HANDOVER_REST: Duration = Duration::from_secs(5);

/// The primary's treatment of commands that read or write data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Commands run.
    Open,
    /// Commands wait for the end of a switchover. The node must append nothing.
    Paused,
    /// Commands get NOREPLICAS. Earlier replies still wait.
    Refusing,
    /// Commands get NOREPLICAS. Earlier replies have waited for the failover timeout, so their connections must close.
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
        (self.now, self.disk_delay) = (now, disk_delay);
        // Syncs that are too slow for any reply can still be frequent enough to keep the heartbeats going.
        if disk_delay >= self.timeouts.failover && rules.register().members.len() > 1 {
            self.resigned_until = now + 2 * self.timeouts.failover;
        }
        self.switchover
            .take_if(|switchover| now >= switchover.abandoned_at);
        // One read index is in flight at a time, so that all waiting replies share the next one.
        let is_wanted =
            self.required_read_index > self.read_index && rules.committed().read_index >= self.read_index;
        // Without heartbeats, a member replaces this primary.
        if !self.is_stalled() && (is_wanted || now >= self.heartbeat_at + HEARTBEAT_EVERY) {
            (self.read_index, self.heartbeat_at) = (self.read_index + 1, now);
        }

        let head = Progress {
            lsn: log.written,
            read_index: self.read_index,
        };
        let nodes = || {
            rules
                .awaited()
                .chain(data_nodes.iter().copied())
                .filter(|node| *node != rules.id())
        };
        self.probes.retain(|known, _| nodes().any(|node| node == *known));
        for node in nodes() {
            self.probes.entry(node).or_insert_with(|| Probe::new(head, now));
        }
        let mut own = Progress {
            lsn: log.synced,
            ..head
        };
        let (timeouts, members) = (self.timeouts, &rules.register().members);
        let acks = members
            .iter()
            .filter(|node| **node != rules.id())
            .map(|node| rules.acknowledged(*node));
        let slowest = acks.reduce(Progress::lowest).unwrap_or_default();
        let fastest = self
            .probes
            .keys()
            .map(|node| rules.acknowledged(*node))
            .fold(slowest, Progress::highest);
        self.pace.observe(head, own, slowest, now, timeouts.lag);
        for (node, probe) in &mut self.probes {
            let acknowledged = rules.acknowledged(*node);
            probe.pace.observe(head, acknowledged, fastest, now, timeouts.lag);
            probe.tick(head, acknowledged, members.contains(node), now, timeouts);
            let other_replicas = data_nodes
                .iter()
                .filter(|other| **other != *node && **other != rules.id());
            let other_acks = other_replicas
                .map(|other| rules.acknowledged(*other))
                .chain([own]);
            probe.compare(other_acks, rules.removal_floor(), now);
        }
        // Under steady load, a slightly slower node never has all committed records. Replies therefore wait for a
        // node that is close, which lets it join.
        for (node, probe) in &self.probes {
            if !members.contains(node)
                && probe.is_close(now, timeouts)
                && self.may_join(*node, rules, data_nodes)
            {
                own.lsn = own.lsn.min(rules.acknowledged(*node).lsn);
            }
        }
        rules.acknowledge(rules.id(), own);
    }

    /// Acts on known failures, which need no timeout: those of the other nodes, and this node's own `problem`.
    pub(super) fn react(&mut self, rules: &Rules, peers: &Peers, problem: Option<Problem>, log: LogState) {
        let now = self.now;
        for (node, probe) in &mut self.probes {
            // The primary's own link must be closed too. A firewall can reject only the other one.
            let is_alive = peers.gone.contains_key(node) && rules.acknowledged(*node).read_index > 0;
            probe.failure = peers.failure(*node, now).filter(|_| !is_alive);
            probe.lacks_space = peers
                .reports
                .get(node)
                .is_some_and(|(status, at)| status.lacks_space && now - *at < self.timeouts.failover);
        }
        self.problem = problem;
        let Some(problem) = problem.filter(|_| self.switchover.is_none() && now >= self.handover_at) else {
            return;
        };
        let is_fit = |node: &NodeId| match problem {
            // The members may share the slow disk. One that has synced the last records does not.
            Problem::Stalled => self.is_in_reach(*node) && rules.acknowledged(*node).lsn >= log.written,
            // The damage may be what keeps the member from following.
            Problem::Damaged => true,
            _ => self.is_in_reach(*node),
        };
        let healthy = |node: NodeId| {
            let status = peers
                .current(node, now)
                .filter(|status| status.is_healthy && status.has_caught_up)?;
            Some((status.durable.max(rules.acknowledged(node).lsn), node))
        };
        let members = rules.register().members.iter().copied();
        if let Some((_, target)) = members.filter(is_fit).filter_map(healthy).max() {
            // A stalled primary cannot finish the commands that wait.
            let forced_at = now
                + if problem == Problem::Stalled {
                    Duration::ZERO
                } else {
                    SWITCHOVER_MAX
                };
            let abandoned_at = forced_at + SWITCHOVER_MAX;
            self.handover_at = abandoned_at + HANDOVER_REST;
            self.switchover = Some(Switchover {
                target,
                forced_at: Some(forced_at),
                abandoned_at,
            });
        }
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

    pub(super) fn ack_delay(&self, rules: &Rules) -> Duration {
        let probes = rules
            .register()
            .members
            .iter()
            .filter_map(|node| self.probes.get(node));
        let delays = probes.map(|probe| {
            probe
                .delay(self.now)
                .max(probe.last_delay.unwrap_or_default())
                .max(probe.pace.record_delay(self.now))
        });
        delays.max().unwrap_or_default()
    }

    /// The reason why `node` is not a member, or `Slow` for a slow member.
    pub(super) fn verdict(&self, node: NodeId, rules: &Rules) -> Option<Removal> {
        let probe = self.probes.get(&node)?;
        let removal = probe
            .removal
            .filter(|_| !rules.register().members.contains(&node));
        // A slow disk can also miss a timeout.
        let slow = probe.pace.is_slow(self.now).then_some(Removal::Slow);
        removal
            .filter(|reason| *reason != Removal::Late)
            .or(slow)
            .or(removal)
    }

    pub(super) fn lacks_space(&self, node: NodeId) -> bool {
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
        // The removal of a late member will release the replies. That takes longer if the member leads Raft.
        // A primary that hears no replica may itself be cut off.
        let patience = if replicas_in_reach > 0 {
            2 * self.timeouts.failover
        } else {
            self.timeouts.failover
        };
        if self.now < self.resigned_until
            || self.disk_delay >= self.timeouts.failover
            || rules.awaited().any(|node| self.delay(node) >= patience)
        {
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
