//! A wait that grows with each repetition of a fault.

use std::time::Duration;

const WAIT_MAX: Duration = Duration::from_mins(10);
const FORGET_AFTER: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(super) struct Backoff {
    faults: u32,
}

impl Backoff {
    /// Counts a fault. The node had worked well for the time `after`.
    pub(super) fn count(&mut self, after: Duration) {
        self.faults = if after < FORGET_AFTER {
            self.faults.saturating_add(1)
        } else {
            1
        };
    }

    /// `first`, doubled for each earlier fault.
    pub(super) fn wait(&self, first: Duration) -> Duration {
        let earlier_faults = self.faults.saturating_sub(1);
        let factor = 2_u32.saturating_pow(earlier_faults);
        first.saturating_mul(factor).min(WAIT_MAX)
    }
}
