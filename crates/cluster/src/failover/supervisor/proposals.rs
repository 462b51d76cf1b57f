//! Decides which change of the register a primary proposes.

use std::collections::BTreeSet;

use idem_link::Progress;
use idem_protocol::NodeId;

use super::{Supervisor, Switchover};
use crate::failover::Rules;
use crate::failover::inputs::LogState;
use crate::register::Register;

impl Supervisor {
    /// The next change of the register: a switchover, else the first node to add or remove, else the minimum.
    /// `minimum` is the value that fits the present voters.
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
            let has_replied_to_all = rules.committed().covers(end);
            let is_forced = forced_at.is_some_and(|at| self.now >= at);
            if has_replied_to_all || is_forced {
                // A node that is about to stop acknowledging also leaves the members.
                let leaves_members = self.problem.is_some_and(|problem| !problem.allows_writes());
                return rules.propose_primary(target, leaves_members);
            }
        }
        if !self.may_change_members(rules) {
            return None;
        }
        // Replies already wait for a joining node, so its addition is repeated until the register decides.
        let joining = rules.joining().next();
        if let Some(node) = joining {
            return rules.propose_addition(node);
        }
        for &node in self.probes.keys() {
            if !rules.is_member(node) {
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
        let can_change_minimum = minimum != register.minimum && register.members.len() >= minimum;
        can_change_minimum.then(|| Register {
            minimum,
            ..register.successor()
        })
    }
}
