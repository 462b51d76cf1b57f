//! Decides when a member asks the register for the next epoch (rule 7). The register decides between competing members.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_protocol::NodeId;

use super::rules::Rules;
use crate::register::{NodeStatus, Register};

/// A node counts as absent after five missed status reports.
const STATUS_AGE_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct Election {
    /// The time of the last heartbeat or new epoch, of this node's addition, or of the first report.
    pub(super) heard_at: Duration,
    /// A start truncated bytes that may have been acknowledged.
    pub(super) has_unproven_tail: bool,
    /// The last report of each other node, and its arrival time.
    pub(super) reports: BTreeMap<NodeId, (NodeStatus, Duration)>,
    /// This node has left the proposal to a better candidate since this time.
    pub(super) yielding_since: Option<Duration>,
}

impl Election {
    /// The proposal that makes this node the primary, if it is due. `own` is this node's status.
    pub(super) fn proposal(
        &mut self,
        rules: &Rules,
        own: NodeStatus,
        now: Duration,
        timeout: Duration,
    ) -> Option<Register> {
        let register = rules.register();
        // A report for another version can predate the node's membership.
        let report = |node: &NodeId| {
            let (status, at) = self.reports.get(node)?;
            (now - *at <= STATUS_AGE_MAX && status.version == register.version).then_some(*status)
        };
        let others = || {
            register
                .members
                .iter()
                .filter(|node| **node != rules.id())
                .map(report)
        };
        let is_longer = |other: &NodeStatus| (other.log_epoch, other.durable) > (own.log_epoch, own.durable);
        let is_candidate = |other: &NodeStatus| other.is_healthy && !other.is_primary;

        // After a restart of the primary, all members report that they do not lead. Waiting would gain nothing.
        let is_vacant = others().all(|other| other.is_some_and(|other| !other.is_primary));
        let is_due = is_vacant || now - self.heard_at >= timeout;
        let is_isolated = self.reports.keys().all(|node| report(node).is_none());
        // A node that has just started may have a wrong clock, which would expire records early. The longest log saves a
        // truncation. Both also keep a directory that was rolled back from taking the lead.
        let rank = |status: &NodeStatus| (status.has_caught_up, status.log_epoch, status.durable);
        let has_better = others()
            .flatten()
            .any(|other| is_candidate(&other) && rank(&other) > rank(&own));
        self.yielding_since = (is_due && has_better).then(|| self.yielding_since.unwrap_or(now));
        // That member may have just started, and then asks after one timeout. It may also never ask: it can still hear a
        // primary that reaches neither this node nor the register.
        let must_yield = self.yielding_since.is_some_and(|since| now - since < 2 * timeout);
        let is_proven = !self.has_unproven_tail
            || others().next().is_none()
            || others().flatten().any(|other| !is_longer(&other));
        if !is_due || is_isolated || must_yield || !is_proven || !own.is_healthy {
            return None;
        }
        let old_can_follow = report(&register.primary).is_some_and(|old| is_candidate(&old));
        rules.propose_primary(rules.id(), !old_can_follow)
    }
}
