//! Decides which change of the register a primary proposes.

use std::collections::BTreeSet;
use std::time::Duration;

use idem_link::Progress;
use idem_protocol::NodeId;

use super::{Supervisor, Switchover};
use crate::failover::inputs::LogState;
use crate::failover::probe::Removal;
use crate::failover::rules::Rules;
use crate::register::Register;

impl Supervisor {
    /// The most urgent change of the register. `minimum` is the value that fits the present voters.
    pub(crate) fn proposal(
        &mut self,
        rules: &mut Rules,
        data_nodes: &BTreeSet<NodeId>,
        log: LogState,
        minimum: usize,
    ) -> Option<Register> {
        if let Some(Switchover {
            target, forced_at, ..
        }) = self.switchover
        {
            let end = Progress {
                lsn: log.appended,
                read_index: self.required_read_index,
            };
            if rules.committed().covers(end) || forced_at.is_some_and(|at| self.now >= at) {
                // A node that is about to stop acknowledging also leaves the members.
                return rules.propose_primary(
                    target,
                    self.problem.is_some_and(|problem| !problem.allows_writes()),
                );
            }
        }
        // A stalled primary must not remove the member that will replace it. Without such a member, it must add one.
        if self.is_stalled() && rules.register().members.len() > 1 {
            return None;
        }
        let joining = rules.joining().next();
        if let Some(node) = joining {
            return rules.propose_addition(node);
        }
        for &node in self.probes.keys() {
            if !rules.register().members.contains(&node) {
                if self.may_join(node, rules, data_nodes)
                    && let Some(change) = rules.propose_addition(node)
                {
                    return Some(change);
                }
            } else if let Some(reason) = self.reason_to_remove(node, rules, data_nodes)
                && let Some(change) = rules.propose_removal(node)
            {
                self.probes.get_mut(&node)?.removal = Some(reason);
                return Some(change);
            }
        }
        let register = rules.register();
        (minimum != register.minimum && register.members.len() >= minimum).then(|| Register {
            minimum,
            ..register.successor()
        })
    }

    fn reason_to_remove(
        &self,
        node: NodeId,
        rules: &Rules,
        data_nodes: &BTreeSet<NodeId>,
    ) -> Option<Removal> {
        // A removal that releases no reply would only leave fewer candidates for a failover. A primary that is cut
        // off sees its members become late shortly after one another, so the remaining ones must be far from late.
        let (probe, prompt) = (&self.probes[&node], self.timeouts.member / 2);
        let is_prompt = |other: &NodeId| data_nodes.contains(other) && self.delay(*other) < prompt;
        let is_late = probe.is_late(self.now, self.timeouts);
        // A node that is no longer a voter will never acknowledge again.
        if is_late || probe.failure == Some(Removal::Failed) || !data_nodes.contains(&node) {
            let helps = self.members_in_reach(rules).filter(is_prompt).count() >= rules.removal_floor();
            let reason = probe.failure.unwrap_or(Removal::Late);
            return helps.then_some(reason);
        }
        let slow = probe.pace.is_slow(self.now).then_some(Removal::Slow);
        slow.or(probe.lacks_space.then_some(Removal::Full))
            .filter(|_| self.can_spare(node, prompt, rules, data_nodes))
    }

    /// Whether the other members suffice. Only those with space and a delay below `delay_max` count.
    fn can_spare(
        &self,
        node: NodeId,
        delay_max: Duration,
        rules: &Rules,
        data_nodes: &BTreeSet<NodeId>,
    ) -> bool {
        let counts = |other: &NodeId| {
            *other != node
                && data_nodes.contains(other)
                && self.delay(*other) < delay_max
                && !self.lacks_space(*other)
        };
        // With a witness, the minimum is 1, but a lone primary has no successor and no second copy.
        let floor = rules
            .removal_floor()
            .max(1 + usize::from(!self.lacks_space(node)));
        self.members_in_reach(rules).filter(counts).count() >= floor
    }

    pub(super) fn may_join(&self, node: NodeId, rules: &Rules, data_nodes: &BTreeSet<NodeId>) -> bool {
        let is_wanted = self
            .probes
            .iter()
            .any(|(other, probe)| rules.register().members.contains(other) && probe.pace.is_slow(self.now));
        let must_wait = self.probes[&node].must_wait(is_wanted, self.now, self.timeouts);
        self.is_in_reach(node)
            && !(must_wait && self.can_spare(node, self.timeouts.member, rules, data_nodes))
    }
}
