//! The work of a cluster node after each event.

use std::time::Duration;

use idem_protocol::horizon::HorizonCause;
use idem_protocol::{Lsn, NodeId, clock};

use super::{ClusterNode, ClusterRole};
use crate::failover::{Service, TICK_EVERY};
use crate::register::{NodeStatus, Problem};
use crate::role::downstream::Downstream;
use crate::role::effect::{Effect, Level, Stranding};
use crate::role::local::Local;
use crate::role::upstream::LinkState;

/// Below [`TICK_EVERY`], so that a timer that fires early still causes a decision.
const DECIDE_EVERY: Duration = TICK_EVERY.checked_div(2).expect("the divisor is not zero");

impl ClusterNode {
    /// Each write causes several ticks. While only the log and the acks move, most ticks just pass those on.
    pub(in crate::role) fn tick(&mut self, downstream: &mut Downstream, local: &mut Local) {
        let is_quiet = !local.is_closing && self.decided_at.is_some_and(|at| local.since(at) < DECIDE_EVERY);
        match &mut self.role {
            ClusterRole::Primary(Service::Open) if is_quiet => {
                self.coordinator
                    .measure(local.since(self.started), local.inputs.log);
                self.lead(Service::Open, downstream, local);
            }
            ClusterRole::Follower(upstream)
                if is_quiet && upstream.state() == LinkState::Up && !self.may_be_outdated =>
            {
                upstream.tick(local)
            }
            _ => {
                self.decided_at = Some(local.inputs.now);
                self.decide(downstream, local);
            }
        }
    }

    fn decide(&mut self, downstream: &mut Downstream, local: &mut Local) {
        if let ClusterRole::Conflict = self.role {
            self.changes.check(&self.topology, None, local);
            return self.announce(None, local);
        }
        self.coordinator.set_timeouts(local.inputs.timeouts);
        let is_epoch_stored = self.store_epoch(local);
        let can_act = is_epoch_stored && !local.is_closing;
        let is_receiving = self.upstream().is_some_and(|link| link.state() == LinkState::Up);
        self.coordinator.set_receiving(is_receiving);
        // The committed position says nothing about a log that may have diverged from the primary's.
        let is_prefix = is_receiving || self.service().is_some();
        let committed = if is_prefix {
            self.coordinator.known_committed()
        } else {
            Lsn::ZERO
        };
        local.raise_floor(committed);
        if can_act && matches!(self.role, ClusterRole::Idle | ClusterRole::Follower(_)) {
            self.follow(local);
        }
        let awaits_time = local.doubts_clock && self.time_vote.result(&self.topology, local).is_none();
        self.coordinator.set_awaits_time(awaits_time);
        let proposal = self.coordinator.tick(local.since(self.started), local.inputs.log);
        if !local.is_closing {
            local.emit(Effect::Publish(NodeStatus {
                clock: Some(local.clock_report()),
                ..self.overview(local).status()
            }));
            if let Some(proposal) = proposal {
                local.emit(Effect::Propose(proposal));
            }
            self.log_condition(local);
        }
        match self.role {
            ClusterRole::Primary(service) => self.lead(service, downstream, local),
            // The next tick stores the new clock offset, before the first record has the new time.
            ClusterRole::Elected if local.doubts_clock => self.time_vote.conclude(&self.topology, local),
            ClusterRole::Elected if can_act => local.emit(Effect::AppendEpochStart {
                number: self.coordinator.rules().epoch(),
                awaits_members: true,
                horizon_due: local.horizon_due.or(self.long_stop(local)),
            }),
            _ => {}
        }
        local.limit_writes(self.coordinator.members_lack_space(), "members");
        let primary = self.overview(local).living_primary().map(|voter| voter.id);
        self.changes.check(&self.topology, primary, local);
        self.announce(primary, local);
    }

    fn long_stop(&self, local: &Local) -> Option<HorizonCause> {
        let (inputs, uptime) = (&local.inputs, local.since(self.started));
        clock::is_long_stop(inputs.log_time, inputs.time, uptime, inputs.max_downtime)
            .then_some(HorizonCause::LongStop)
    }

    fn announce(&mut self, living_primary: Option<NodeId>, local: &mut Local) {
        let primary = self.topology.address_of(self.topology.register.primary);
        self.announcer.check(primary, living_primary.is_some(), local);
        if self.announcer.set_serving(self.overview(local).is_serving()) {
            self.drop_stranded_clients(Stranding::ServingChanged, local);
        }
    }

    fn log_condition(&mut self, local: &mut Local) {
        let problem = self.coordinator.status().problem;
        let lacks_proof = self.coordinator.lacks_proof();
        let old_problem = std::mem::replace(&mut self.logged_problem, problem);
        let had_logged_wait = std::mem::replace(&mut self.has_logged_wait, lacks_proof);
        match problem {
            Some(Problem::Leaving) => {}
            _ if problem == old_problem => {}
            // Only a primary can tell whether its disk is slow.
            None if old_problem == Some(Problem::Slow) && self.service().is_none() => {}
            Some(problem) => local.emit(Effect::LogLink(
                Level::Warn,
                format!("this node is unhealthy: its disk is {}", problem.name()),
            )),
            None => local.emit(Effect::LogLink(
                Level::Info,
                "the disk of this node works again".to_owned(),
            )),
        }
        let lacks_followers = self.coordinator.lacks_followers();
        if !std::mem::replace(&mut self.has_logged_upgrade, lacks_followers) && lacks_followers {
            let text = "this node has a newer log format than the other running data nodes, which could not follow it. \
                        It does not become the primary until another data node runs this version";
            local.emit(Effect::LogLink(Level::Warn, text.to_owned()));
        }
        if lacks_proof && !had_logged_wait {
            let others = self
                .topology
                .register
                .members
                .iter()
                .filter(|node| **node != local.id);
            let names = Vec::from_iter(others.map(|node| self.topology.name(*node))).join(" or ");
            let text = format!(
                "this member has restarted, so its log may be missing acknowledged writes. It waits for {names} before it becomes \
                 the primary. If no other member can return, FAILOVER FORCE ends the wait and can lose writes"
            );
            local.emit(Effect::LogLink(Level::Warn, text));
        }
    }
}
