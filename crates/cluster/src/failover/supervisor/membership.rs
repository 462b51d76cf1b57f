//! When the primary removes a member, and when it adds a node. This file has the whole policy.
//!
//! Replies wait for every member, so one bad member delays all clients. But each removal leaves one copy fewer, and one
//! candidate fewer for a failover. The primary therefore removes a member only if the other members suffice.
//!
//! | reason | the member | the others suffice if they are |
//! |---|---|---|
//! | `Failed` | has ended, shuts down, or reports that it cannot write or has an older format | the minimum |
//! | `Late` | still owes an ack `member-timeout-ms` after the minimum of nodes gave theirs, or is no longer a voter | the minimum |
//! | `LacksSpace` | reports that it lacks disk space, while the primary has space | the minimum, without full replicas |
//! | `Slow` | has taken twice the fastest replica's time plus `member-lag-ms`, for most acks of a second | the same, and at least two |
//!
//! These counts include the primary. A primary whose own disk has stalled removes no member.
//!
//! A node in reach returns at once if the other members do not suffice, as is usual with only two data nodes. Otherwise
//! it must have space and must not be slow. After `Late` or `Slow`, it must also have kept up for its *wait*.
//!
//! The wait is `member-rejoin-ms`, doubled for each earlier removal up to ten minutes. It is not doubled while a member is
//! slow. An hour as a member resets it, and so does a new primary.
//!
//! [`Probe`] measures each replica. [`Rules`] makes each change safe: the minimum remains, and a new member has every
//! committed record. The primary never removes itself. It can only leave the members with a failover or a switchover,
//! through [`Rules::propose_primary`].

use std::collections::BTreeSet;
use std::time::Duration;

use idem_protocol::NodeId;

use super::Supervisor;
use crate::failover::Rules;
use crate::failover::probe::{Probe, RemovalReason};

/// With a witness, the minimum is 1. But a lone primary has no successor and no second copy.
const REDUNDANT_MEMBERS: usize = 2;

impl Supervisor {
    /// A stalled primary must not remove the member that will replace it. Without such a member, it must add one.
    pub(super) fn may_change_members(&self, rules: &Rules) -> bool {
        let is_only_member = rules.register().members.len() == 1;
        !self.is_stalled() || is_only_member
    }

    /// The reason to remove the member `node` now, if any.
    pub(super) fn reason_to_remove(
        &self,
        node: NodeId,
        rules: &Rules,
        data_nodes: &BTreeSet<NodeId>,
    ) -> Option<RemovalReason> {
        let probe = &self.probes[&node];
        // A node that is no longer a voter will never acknowledge again.
        let is_voter = data_nodes.contains(&node);
        let reason = if probe.has_failed {
            RemovalReason::Failed
        } else if probe.is_late(self.now, self.timeouts) || !is_voter {
            RemovalReason::Late
        } else if probe.pace.is_slow(self.now) {
            RemovalReason::Slow
        } else if probe.lacks_space && !self.primary_lacks_space {
            // On a full primary, the removal would cost a copy and admit no new operation.
            RemovalReason::LacksSpace
        } else {
            return None;
        };

        // A primary that is cut off loses its members shortly after one another, so the remaining ones must be far from late.
        let remaining = self
            .other_members(node, rules, data_nodes)
            .filter(|other| self.delay(*other) < self.timeouts.prompt());
        let others_suffice = match reason {
            // The member blocks all replies, so any removal that releases them is a gain.
            RemovalReason::Failed | RemovalReason::Late => remaining.count() >= rules.minimum(),
            // The member still acknowledges.
            RemovalReason::Slow | RemovalReason::LacksSpace => self.can_spare(probe, remaining, rules),
        };
        others_suffice.then_some(reason)
    }

    /// Whether the primary adds `node` as soon as that node has every committed record.
    pub(super) fn may_join(&self, node: NodeId, rules: &Rules, data_nodes: &BTreeSet<NodeId>) -> bool {
        if !self.is_in_reach(node) {
            return false;
        }
        let probe = &self.probes[&node];
        let is_needed = !self.can_spare(probe, self.other_members(node, rules, data_nodes), rules);
        let has_recovered =
            !probe.lacks_space && !probe.pace.is_slow(self.now) && self.rejoin_wait(node, rules).is_zero();
        is_needed || has_recovered
    }

    /// The time for which the removed `node` must still keep up. It is zero for any other node.
    pub(in crate::failover) fn rejoin_wait(&self, node: NodeId, rules: &Rules) -> Duration {
        let Some(probe) = self.probes.get(&node) else {
            return Duration::ZERO;
        };
        // Only a node that has delayed replies waits. After a restart, a wait would only reduce the redundancy.
        let has_delayed_replies = matches!(probe.removal, Some(RemovalReason::Slow | RemovalReason::Late));
        if rules.is_member(node) || !has_delayed_replies {
            return Duration::ZERO;
        }
        let can_replace_slow_member = self
            .member_probes(rules)
            .any(|member| member.pace.is_slow(self.now));
        let wait = if can_replace_slow_member {
            self.timeouts.rejoin
        } else {
            probe.removals.wait(self.timeouts.rejoin)
        };
        wait.saturating_sub(probe.in_step_for(self.now))
    }

    /// Whether the members `others` suffice without a node that acknowledges.
    fn can_spare(&self, node: &Probe, others: impl Iterator<Item = NodeId>, rules: &Rules) -> bool {
        // A full member stops new operations, which is worse than a lone primary.
        let needed = if node.lacks_space {
            rules.minimum()
        } else {
            rules.minimum().max(REDUNDANT_MEMBERS)
        };
        others.filter(|other| !self.replica_lacks_space(*other)).count() >= needed
    }

    /// The members other than `node` that are voters and in reach, including the primary.
    fn other_members(
        &self,
        node: NodeId,
        rules: &Rules,
        data_nodes: &BTreeSet<NodeId>,
    ) -> impl Iterator<Item = NodeId> {
        self.members_in_reach(rules)
            .filter(move |other| *other != node && data_nodes.contains(other))
    }
}
