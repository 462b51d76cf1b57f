//! A primary's measurements of one replica. `supervisor/membership.rs` decides by them.

use std::time::Duration;

use idem_link::Progress;

use super::backoff::Backoff;
use super::inputs::Timeouts;
use super::pace::Pace;

/// The reason why the primary removes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// Most of its acks took twice the fastest replica's time plus `member-lag-ms`.
    Slow,
    /// It still owed an ack `member-timeout-ms` after the minimum of nodes had given theirs.
    Late,
    /// Its process has ended or shuts down, or its disk rejects writes.
    Failed,
    /// Its disk lacks space.
    LacksSpace,
}

impl RemovalReason {
    /// The name in INFO and in the log.
    pub fn name(self) -> &'static str {
        match self {
            RemovalReason::Slow => "slow",
            RemovalReason::Late => "late",
            RemovalReason::Failed => "failed",
            RemovalReason::LacksSpace => "full",
        }
    }
}

/// To measure the delay, the primary notes its own position and waits until the replica acknowledges it.
#[derive(Debug, Default)]
pub(super) struct Probe {
    target: Progress,
    began: Duration,
    /// Enough other nodes have had `target` since this time, so replies wait for this node alone.
    overtaken_at: Option<Duration>,
    /// The duration of the previous measurement.
    pub(super) last_delay: Option<Duration>,
    pub(super) is_disconnected: bool,
    /// The node's process has ended or shuts down, or it cannot use its disk.
    pub(super) has_failed: bool,
    /// The node reports a stalled disk.
    pub(super) is_stalled: bool,
    pub(super) lacks_space: bool,
    pub(super) pace: Pace,
    /// The reason of the last proposal to remove the node.
    pub(super) removal: Option<RemovalReason>,
    /// Counts the removals for any reason.
    pub(super) removals: Backoff,
    member_since: Option<Duration>,
    keeps_up_since: Duration,
}

impl Probe {
    pub(super) fn new(head: Progress, now: Duration) -> Probe {
        Probe {
            target: head,
            began: now,
            ..Probe::default()
        }
    }

    pub(super) fn tick(
        &mut self,
        head: Progress,
        acknowledged: Progress,
        is_member: bool,
        now: Duration,
        timeouts: Timeouts,
    ) {
        if acknowledged.covers(self.target) {
            self.target = head;
            self.last_delay = Some(now - self.began);
            self.began = now;
            self.overtaken_at = None;
        }
        if is_member {
            self.member_since.get_or_insert(now);
        } else if let Some(since) = self.member_since.take() {
            self.removals.count(now - since);
        }
        let keeps_up = self.is_in_reach(now, timeouts) && self.pace.slow_at != Some(now);
        if is_member || !keeps_up {
            self.keeps_up_since = now;
        }
    }

    /// Notes the moment at which `minimum` of the `other_acks` cover the position that this node owes.
    pub(super) fn compare(
        &mut self,
        other_acks: impl Iterator<Item = Progress>,
        minimum: usize,
        now: Duration,
    ) {
        if other_acks.filter(|ack| ack.covers(self.target)).count() >= minimum {
            self.overtaken_at.get_or_insert(now);
        }
    }

    /// A delay that all nodes share makes none of them late. A new epoch, for example, costs each node several syncs.
    pub(super) fn is_late(&self, now: Duration, timeouts: Timeouts) -> bool {
        self.overtaken_at.is_some_and(|at| now - at >= timeouts.member)
    }

    /// The time for which the node has owed an ack.
    pub(super) fn delay(&self, now: Duration) -> Duration {
        now - self.began
    }

    /// Whether the primary can expect an ack soon.
    pub(super) fn is_in_reach(&self, now: Duration, timeouts: Timeouts) -> bool {
        self.delay(now) < timeouts.member && !self.is_disconnected && !self.has_failed && !self.is_stalled
    }

    /// Whether replies can afford to wait for this node, so that it can join.
    pub(super) fn is_close(&self, now: Duration, timeouts: Timeouts) -> bool {
        let is_short = |last: Duration| last.max(self.delay(now)) < timeouts.prompt();
        self.last_delay.is_some_and(is_short) && self.is_in_reach(now, timeouts)
    }

    /// The time since its removal for which the node has been in reach and not slow, without a break.
    pub(super) fn in_step_for(&self, now: Duration) -> Duration {
        now - self.keeps_up_since
    }
}
