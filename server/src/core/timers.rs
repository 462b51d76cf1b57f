//! The deadlines of the core loop.

use std::time::{Duration, Instant};

/// The interval between node ticks.
const TICK_EVERY: Duration = Duration::from_millis(100);

/// The interval between checks of client timeouts.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Timers {
    /// `None` while the log is closed or closing.
    tick_at: Option<Instant>,
    sweep_at: Instant,
    /// Present on a cluster node.
    role_tick_at: Option<Instant>,
    shutdown_deadline: Option<Instant>,
}

impl Timers {
    pub(super) fn new() -> Timers {
        Timers {
            tick_at: None,
            sweep_at: Instant::now() + SWEEP_EVERY,
            role_tick_at: None,
            shutdown_deadline: None,
        }
    }

    pub(super) fn start_ticks(&mut self, is_cluster_node: bool) {
        let now = Instant::now();
        self.tick_at = Some(now + TICK_EVERY);
        self.role_tick_at = is_cluster_node.then_some(now);
    }

    pub(super) fn stop_ticks(&mut self) {
        self.tick_at = None;
    }

    pub(super) fn is_ticking(&self) -> bool {
        self.tick_at.is_some()
    }

    pub(super) fn is_tick_due(&self, now: Instant) -> bool {
        self.tick_at.is_some_and(|at| at <= now)
    }

    /// Schedules the next tick. With `has_more`, it is due as soon as other work has had its turn.
    pub(super) fn ticked(&mut self, now: Instant, has_more: bool) {
        self.tick_at = Some(now + if has_more { Duration::ZERO } else { TICK_EVERY });
    }

    /// Every event ticks the role. This timer only bounds the gap between two events.
    pub(super) fn role_ticked(&mut self, now: Instant) {
        if let Some(at) = self.role_tick_at.as_mut().filter(|at| **at <= now) {
            *at = now + idem_cluster::failover::TICK_EVERY;
        }
    }

    /// Returns true once per sweep.
    pub(super) fn take_sweep(&mut self, now: Instant) -> bool {
        let is_due = self.sweep_at <= now;
        if is_due {
            self.sweep_at = now + SWEEP_EVERY;
        }
        is_due
    }

    pub(super) fn set_shutdown_deadline(&mut self, at: Instant) {
        self.shutdown_deadline = Some(at);
    }

    /// The earliest deadline, including the `others`.
    pub(super) fn next(&self, others: [Option<Instant>; 2], now: Instant) -> Instant {
        // Overdue work waits for another event. Using its deadline would make the loop spin.
        let later = others.into_iter().chain([self.shutdown_deadline]);
        let later = later.flatten().filter(|at| *at > now);
        let repeating = self.tick_at.into_iter().chain(self.role_tick_at);
        repeating.chain(later).fold(self.sweep_at, Instant::min)
    }
}
