//! Decides whether a node is fit to be the primary.

use std::time::Duration;

use super::backoff::Backoff;
use super::inputs::LogState;
use crate::register::Problem;

/// A node is healthy again after this long without a problem. A flapping disk must not win the role back.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) is_leaving: bool,
    pub(super) is_slow: bool,
    /// The most severe problem at the last tick.
    pub(super) problem: Option<Problem>,
    /// The time for which the log has waited for the disk.
    pub(super) disk_delay: Duration,
    disk_progress_at: Duration,
    healthy_at: Duration,
    /// A load that follows the primary makes each node slow in turn. The role must not rotate all the time.
    slow_periods: Backoff,
}

impl Health {
    /// `old` is the log at the previous tick. A disk without progress for `timeout` counts as stalled.
    pub(super) fn tick(&mut self, old: LogState, log: LogState, now: Duration, timeout: Duration) {
        let has_synced = log.synced > old.synced;
        let was_idle = old.synced == old.appended;
        if has_synced || was_idle {
            self.disk_progress_at = now;
        }
        self.disk_delay = now - self.disk_progress_at;
        // The most severe problem comes first.
        let problems = [
            (self.disk_delay >= timeout, Problem::Stalled),
            (log.is_unwritable, Problem::Unwritable),
            (self.is_leaving, Problem::Leaving),
            (log.lacks_space, Problem::LacksSpace),
            (log.is_damaged, Problem::Damaged),
            (self.is_slow, Problem::Slow),
        ];
        self.problem = problems
            .into_iter()
            .find_map(|(holds, problem)| holds.then_some(problem));
        if self.is_slow && self.is_healthy(now) {
            self.slow_periods.count(now - self.healthy_at);
        }
        if self.problem.is_some() {
            let wait = if self.is_slow {
                self.slow_periods.wait(RECOVERY_TIME)
            } else {
                RECOVERY_TIME
            };
            self.healthy_at = self.healthy_at.max(now + wait);
        }
    }

    pub(super) fn is_healthy(&self, now: Duration) -> bool {
        now >= self.healthy_at
    }
}
