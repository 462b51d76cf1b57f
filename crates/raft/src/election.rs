//! Decides when Raft starts an election. Safety does not depend on this module.
//!
//! openraft 0.9 has no pre-vote. With its timer, an isolated node would raise its term and depose the leader on its return.
//! Here a node is a candidate only if it reaches a majority and no peer has a leader. The node with the best log goes first.

use std::time::{Duration, Instant};

use idem_protocol::NodeId;

use crate::message::RaftStatus;

/// Longer than the leader lease, during which a voter rejects all candidates.
const DELAY: Duration = Duration::from_millis(150);
const DELAY_PER_BETTER_NODE: Duration = Duration::from_millis(500);
/// Later attempts wait longer, so that an election also completes on a slow network.
const DELAY_FACTOR_MAX: u32 = 6;

pub(crate) struct ElectionTimer {
    quiet_since: Instant,
    delay_factor: u32,
}

impl ElectionTimer {
    pub(crate) fn new(now: Instant) -> ElectionTimer {
        ElectionTimer {
            quiet_since: now,
            delay_factor: 1,
        }
    }

    /// Returns true once for each election that the node `id` should start.
    pub(crate) fn is_due(
        &mut self,
        id: NodeId,
        own: RaftStatus,
        peers: &[(NodeId, RaftStatus)],
        now: Instant,
    ) -> bool {
        let all = || peers.iter().map(|(_, peer)| peer).chain([&own]);
        if !own.can_lead || all().any(|node| node.leader_hops.is_some()) {
            *self = ElectionTimer::new(now);
        }
        // The write may be a vote. Another election would discard it.
        if all().any(|node| node.is_writing) {
            self.quiet_since = now;
        }
        let better = peers
            .iter()
            .filter(|(other, peer)| peer.can_lead && (peer.last_log, *other) > (own.last_log, id));
        let delay = DELAY * self.delay_factor + better.map(|_| DELAY_PER_BETTER_NODE).sum();
        let is_due = now >= self.quiet_since + delay;
        if is_due {
            (self.quiet_since, self.delay_factor) = (now, DELAY_FACTOR_MAX.min(self.delay_factor + 1));
        }
        is_due
    }
}
