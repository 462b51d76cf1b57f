//! Decides whether a replica outside a cluster is close enough behind its primary for replies to wait for it.
//!
//! Under load, a healthy replica never has the whole log. The primary therefore gives it a *goal*, which is the synced end of the log,
//! and sets the next one when the replica has reached it. A replica has caught up once it reaches a goal within half of the timeout,
//! so that waiting for it closes no connection. It stays caught up until it misses a goal, or is silent, for the whole timeout.

use std::time::Duration;

use idem_protocol::Lsn;

use super::event::Inputs;

/// The progress of the replica on one link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CatchUp {
    goal: Lsn,
    goal_set_at: Duration,
    is_done: bool,
}

impl CatchUp {
    pub(super) fn new(inputs: &Inputs) -> CatchUp {
        CatchUp {
            goal: inputs.log.synced,
            goal_set_at: inputs.now,
            is_done: false,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Takes the replica's synced lsn and the time of its last ack. Returns true if the replica has newly caught up.
    pub(super) fn update(&mut self, durable: Lsn, last_contact: Duration, inputs: &Inputs) -> bool {
        let timeout = inputs.timeouts.failover;
        let since = |earlier| inputs.now.saturating_sub(earlier);
        let (was_done, has_reached) = (self.is_done, durable >= self.goal);
        let keeps_up = match was_done {
            true => has_reached || since(self.goal_set_at) < timeout,
            false => durable >= inputs.log.synced || (has_reached && since(self.goal_set_at) < timeout / 2),
        };
        // An idle replica acknowledges every heartbeat, but a dead one can keep its link for much longer than the timeout.
        self.is_done = keeps_up && since(last_contact) < timeout;
        if has_reached {
            (self.goal, self.goal_set_at) = (inputs.log.synced, inputs.now);
        }
        self.is_done && !was_done
    }
}
