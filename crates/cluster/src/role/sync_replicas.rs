//! The option `sync-replicas`: a primary outside a cluster replies only with what N replicas have synced.
//!
//! The primary syncs a record, sends it, and gets the acks. The barrier follows the N-th highest ack, so the rule holds for
//! every connection, and also for a reply that only reads. If N counts all replicas, each of them thus has every record that a
//! client has seen, and any of them can be promoted. Only the acks of replicas that have [caught up](super::catch_up) are used,
//! and [`pairing`](super::pairing) chooses N.
//!
//! The same rule stops a primary that should not serve. Its replica has been promoted, or does not follow it because it
//! has started on an old copy. It then gets no ack, so it cannot reply `acquired`.
//!
//! # Refusing
//!
//! A command that has run cannot get an error any more, because its record may yet reach a replica. If its acks do not
//! come, the primary can only close the connection, and the client must treat the outcome as unknown. That costs more than
//! a refusal, so the primary runs data commands only while it expects the acks:
//!
//! * It sets a *goal*, which is the synced end of its log. It sets the next one when N replicas have reached the goal, or
//!   after the timeout.
//! * It accepts commands once N replicas reach a goal. A replica that is still far behind therefore does not count.
//! * It refuses commands as soon as fewer than N replicas are connected, and when a goal times out. Only the timeout closes
//!   the waiting connections, because a replica whose link has failed may be back in a moment.
//!
//! # A full replica
//!
//! A replica whose disk is full can acknowledge nothing, so a running operation could not store its result. A replica therefore
//! reports that its disk is nearly full. A primary that needs its acks then refuses new data, as it does for its own disk.

use std::time::Duration;

use idem_link::Progress;
use idem_protocol::Lsn;

use super::downstream::Downstream;
use super::effect::{Effect, Level};
use super::local::Local;

/// Clients resend a command after NOREPLICAS, so only the check before the execution may reply with it.
pub(super) const TOO_FEW_REPLICAS: &str = "NOREPLICAS Fewer replicas follow this primary than it waits for; \
    the command was not executed. `idemctl status` with the addresses of all servers names the next step.";

/// The state of a primary whose replies wait for replicas.
#[derive(Debug)]
pub(super) struct SyncReplicas {
    required: usize,
    /// The replicas that are missing, or behind the goal. Zero while the primary accepts commands.
    missing: usize,
    /// Replies may reveal the log up to here.
    released: Lsn,
    goal: Lsn,
    goal_set_at: Duration,
}

impl SyncReplicas {
    /// Holds all replies about data until the replicas have it. A primary that `was_serving` continues while it waits for
    /// the first goal, so that a change of the number refuses no command needlessly.
    pub(super) fn new(was_serving: bool, downstream: &Downstream, local: &mut Local) -> SyncReplicas {
        let required = usize::from(local.pairing.required());
        assert!(required > 0, "a primary that waits for no replica needs no state");
        let mut sync = SyncReplicas {
            required,
            missing: if was_serving { 0 } else { required },
            released: Lsn::ZERO,
            goal: local.inputs.log.synced,
            goal_set_at: local.inputs.now,
        };
        local.emit(Effect::HoldReplies);
        sync.count_acks(downstream, local);
        sync.log_service(local);
        sync
    }

    pub(super) fn missing(&self) -> usize {
        self.missing
    }

    /// Whether the primary expects further acks before its replies can reveal the log up to `end`.
    pub(super) fn expects_acks(&self, end: Lsn) -> bool {
        self.missing == 0 && self.released < end
    }

    /// Whether the replies depend on a replica whose disk is nearly full.
    pub(super) fn lacks_space(&self, downstream: &Downstream) -> bool {
        let full = downstream
            .caught_up()
            .filter(|replica| replica.lacks_space)
            .count();
        full > 0 && downstream.caught_up().count() - full < self.required
    }

    /// Releases the replies that enough replicas have acknowledged, and decides whether commands run.
    pub(super) fn tick(&mut self, downstream: &Downstream, local: &mut Local) {
        let was_serving = self.missing == 0;
        self.count_acks(downstream, local);
        if was_serving != (self.missing == 0) {
            self.log_service(local);
        }
    }

    fn count_acks(&mut self, downstream: &Downstream, local: &mut Local) {
        let timeout = local.inputs.timeouts.failover;
        let acks = || downstream.caught_up().map(|replica| replica.durable);
        let count_at = |lsn| acks().filter(|ack| *ack >= lsn).count();
        let replicated = acks().filter(|ack| count_at(*ack) >= self.required).max();
        let behind_goal = self.required.saturating_sub(count_at(self.goal));
        let has_timed_out = behind_goal > 0 && local.since(self.goal_set_at) >= timeout;

        if let Some(lsn) = replicated.filter(|lsn| *lsn > self.released) {
            self.released = lsn;
            local.emit(Effect::ReleaseReplies(lsn));
        }
        // Under load, the replicas of a healthy primary are always a little behind its goal.
        let keeps_waiting = self.missing == 0 && replicated.is_some() && !has_timed_out;
        self.missing = if keeps_waiting { 0 } else { behind_goal };
        if has_timed_out {
            self.drop_waiting_clients(local);
        }
        if behind_goal == 0 || has_timed_out {
            self.goal = local.inputs.log.synced;
            self.goal_set_at = local.inputs.now;
        }
    }

    /// Closes the connections whose replies are not released. A demotion would otherwise release them.
    pub(super) fn drop_waiting_clients(&self, local: &mut Local) {
        local.emit(Effect::DropWaitingClients(Progress {
            lsn: self.released,
            read_index: 0,
        }));
    }

    fn log_service(&self, local: &mut Local) {
        let (level, state) = match self.missing {
            0 => (
                Level::Info,
                "enough replicas follow this primary; it accepts data commands",
            ),
            _ => (
                Level::Warn,
                "fewer replicas follow this primary; data commands get NOREPLICAS",
            ),
        };
        local.emit(Effect::LogLink(
            level,
            format!("sync-replicas is {}, and {state}", self.required),
        ));
    }
}
