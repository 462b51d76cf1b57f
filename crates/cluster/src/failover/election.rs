//! Decides when a member asks the register for the next epoch (rule 7). The register decides between competing members.

use std::time::Duration;

use idem_protocol::NodeId;

use super::Rules;
use super::peers::Peers;
use crate::register::{NodeStatus, Register};

/// After the primary's process has ended, a member waits this long at most for the other members' final reports.
const SETTLE_MAX: Duration = Duration::from_millis(300);

/// With the default timeout, the longest wait exceeds two hours. A full copy fits into it.
const DOUBLINGS_MAX: u32 = 12;

/// A member leaves the proposal to a better candidate for this many failover timeouts. That candidate may have just
/// started, and then asks after one timeout. It may also never ask: it can still hear a primary that reaches neither
/// this node nor the register.
const YIELD_TIMEOUTS: u32 = 2;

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
    /// The number of epochs in a row that committed nothing, before the present one. `None` until this process sees an epoch.
    fruitless_epochs: Option<u32>,
    /// This node has left the proposal to a better candidate since this time.
    yielding_since: Option<Duration>,
}

impl Election {
    pub(super) fn enter_epoch(&mut self, now: Duration) {
        self.fruitless_epochs = match self.fruitless_epochs {
            Some(count) if !self.has_committed => Some(DOUBLINGS_MAX.min(count + 1)),
            _ => Some(0),
        };
        self.has_committed = false;
        self.heard_at = now;
        self.yielding_since = None;
        self.forced_until = Duration::ZERO;
        self.lacks_proof = false;
    }

    /// The silence after which the node asks. It grows while failovers commit nothing, so that two nodes that cannot
    /// follow each other in time do not depose each other in a loop.
    fn patience(&self, timeout: Duration) -> Duration {
        if self.has_committed {
            return timeout;
        }
        timeout * 2_u32.pow(self.fruitless_epochs.unwrap_or(0))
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

        // After a restart of the primary, all members report that they do not lead. Waiting would gain nothing.
        let is_vacant = others().all(|other| other.is_some_and(|other| !other.is_primary));
        // An earlier report could hide the longest log, whose node would then have to truncate it.
        let is_orphaned = peers.gone.get(&register.primary).is_some_and(|at| {
            own.is_log_final
                && (now - *at >= SETTLE_MAX || others().flatten().all(|other| other.is_log_final))
        });
        let is_forced = now < self.forced_until;
        let is_silent = now - self.heard_at >= self.patience(timeout);
        let is_due = is_vacant || is_orphaned || is_forced || is_silent;

        let has_better = others().flatten().any(|other| is_better_candidate(&other, &own));
        self.yielding_since = (is_due && has_better).then(|| self.yielding_since.unwrap_or(now));
        let must_yield = self
            .yielding_since
            .is_some_and(|since| now - since < YIELD_TIMEOUTS * timeout);

        // Safety: a start may have cut a torn tail, or the directory may be an old copy.
        let is_only_member = others().next().is_none();
        let matches_another_log = others().flatten().any(|other| !has_longer_log(&other, &own));
        let is_proven = own.has_caught_up || is_only_member || matches_another_log || is_forced;
        self.lacks_proof = is_due && !is_proven && !has_better && rules.is_member(rules.id());
        if !is_proven {
            return None;
        }

        let is_isolated = peers.reports.keys().all(|node| report(node).is_none());
        if !is_due || is_isolated || must_yield || !own.can_write() {
            return None;
        }
        let old_can_follow =
            report(&register.primary).is_some_and(|old| is_candidate(&old) && old.reads_own_format());
        rules.propose_primary(rules.id(), !old_can_follow)
    }
}

fn is_candidate(node: &NodeStatus) -> bool {
    node.can_write() && !node.is_primary
}

fn has_longer_log(node: &NodeStatus, other: &NodeStatus) -> bool {
    (node.log_epoch, node.durable) > (other.log_epoch, other.durable)
}

fn is_better_candidate(other: &NodeStatus, own: &NodeStatus) -> bool {
    // A node that has caught up has the cluster's running time, which is better than a vote on it. The longest log saves
    // a truncation.
    let rank = |node: &NodeStatus| (node.has_caught_up, node.is_healthy, node.log_epoch, node.durable);
    // A restarted member with a shorter log does not ask, however healthy it is.
    let is_unproven = !other.has_caught_up && has_longer_log(own, other);
    is_candidate(other) && !is_unproven && rank(other) > rank(own)
}
