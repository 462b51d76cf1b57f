//! Decides when a member asks the register for the next epoch (rule 7). The register decides between competing members.

use std::time::Duration;

use idem_protocol::NodeId;

use super::peers::Peers;
use super::rules::Rules;
use crate::register::{NodeStatus, Register};

/// After the primary's process has ended, a member waits this long at most for the other members' final reports.
const SETTLE_MAX: Duration = Duration::from_millis(300);

/// With the default timeout, the longest wait exceeds two hours. A full copy fits into it.
const DOUBLINGS_MAX: u32 = 12;

#[derive(Debug, Default)]
pub(super) struct Election {
    /// The time of the last heartbeat or new epoch, of this node's addition, or of the first report.
    pub(super) heard_at: Duration,
    /// FAILOVER FORCE waives the comparison of logs until this time.
    pub(super) forced_until: Duration,
    /// The node would ask, but no other member has shown that this log is complete.
    pub(super) lacks_proof: bool,
    /// The present epoch is known to have committed.
    pub(super) has_committed: bool,
    /// The number of epochs in a row that committed nothing, before the present one.
    fruitless_epochs: Option<u32>,
    /// This node has left the proposal to a better candidate since this time.
    yielding_since: Option<Duration>,
}

impl Election {
    pub(super) fn enter_epoch(&mut self, now: Duration) {
        // The node has not seen the epochs before its start.
        let has_committed = std::mem::take(&mut self.has_committed);
        let fruitless = self.fruitless_epochs.filter(|_| !has_committed);
        self.fruitless_epochs = Some(fruitless.map_or(0, |count| DOUBLINGS_MAX.min(count + 1)));
        (self.heard_at, self.yielding_since) = (now, None);
        (self.forced_until, self.lacks_proof) = (Duration::ZERO, false);
    }

    /// The silence after which the node asks. It grows while failovers commit nothing, so that two nodes that cannot
    /// follow each other in time do not depose each other in a loop.
    fn patience(&self, timeout: Duration) -> Duration {
        timeout * (1 << self.fruitless_epochs.filter(|_| !self.has_committed).unwrap_or(0))
    }

    /// The proposal that makes this node the primary, if it is due. `own` is this node's status.
    pub(super) fn proposal(
        &mut self,
        rules: &Rules,
        own: NodeStatus,
        peers: &Peers,
        now: Duration,
        timeout: Duration,
    ) -> Option<Register> {
        let register = rules.register();
        // A report for another version can predate the node's membership.
        let report = |node: &NodeId| {
            peers
                .current(*node, now)
                .filter(|status| status.version == register.version)
        };
        let others = || {
            register
                .members
                .iter()
                .filter(|node| **node != rules.id())
                .map(report)
        };
        let is_longer = |other: &NodeStatus| (other.log_epoch, other.durable) > (own.log_epoch, own.durable);
        let is_candidate = |other: &NodeStatus| other.can_write() && !other.is_primary;

        // After a restart of the primary, all members report that they do not lead. Waiting would gain nothing.
        let is_vacant = others().all(|other| other.is_some_and(|other| !other.is_primary));
        // An earlier report could hide the longest log, whose node would then have to truncate it.
        let is_orphaned = peers.gone.get(&register.primary).is_some_and(|at| {
            own.is_log_final
                && (now - *at >= SETTLE_MAX || others().flatten().all(|other| other.is_log_final))
        });
        let is_forced = now < self.forced_until;
        let is_due = is_vacant || is_orphaned || is_forced || now - self.heard_at >= self.patience(timeout);
        let is_isolated = peers.reports.keys().all(|node| report(node).is_none());
        // A node that has caught up has the cluster's running time, which is better than a vote on it. The longest log saves
        // a truncation.
        let rank = |node: &NodeStatus| (node.has_caught_up, node.is_healthy, node.log_epoch, node.durable);
        // A restarted member with a shorter log does not ask, however healthy it is.
        let is_unproven = |other: &NodeStatus| {
            !other.has_caught_up && (other.log_epoch, other.durable) < (own.log_epoch, own.durable)
        };
        let has_better = others()
            .flatten()
            .any(|other| is_candidate(&other) && rank(&other) > rank(&own) && !is_unproven(&other));
        self.yielding_since = (is_due && has_better).then(|| self.yielding_since.unwrap_or(now));
        // That member may have just started, and then asks after one timeout. It may also never ask: it can still hear a
        // primary that reaches neither this node nor the register.
        let must_yield = self.yielding_since.is_some_and(|since| now - since < 2 * timeout);
        // A start may have cut an unproven tail, or the directory may be an old copy.
        let is_proven = own.has_caught_up
            || is_forced
            || others().next().is_none()
            || others().flatten().any(|other| !is_longer(&other));
        self.lacks_proof = is_due && !is_proven && !has_better && register.members.contains(&rules.id());
        if !is_due || is_isolated || must_yield || !is_proven || !own.can_write() {
            return None;
        }
        let old_can_follow = report(&register.primary).is_some_and(|old| is_candidate(&old));
        rules.propose_primary(rules.id(), !old_can_follow)
    }
}
