//! The pauses between the BEGINs of one call, and between failed EXTENDs.

use std::time::Duration;

use tokio::time::{Instant, sleep};

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Growing pauses that end at a time limit.
pub(crate) struct Pauses {
    started: Instant,
    limit: Duration,
    next: Duration,
}

impl Pauses {
    pub(crate) fn within(limit: Duration) -> Pauses {
        Pauses {
            started: Instant::now(),
            limit,
            next: PAUSE_MIN,
        }
    }

    pub(crate) fn is_off(&self) -> bool {
        self.limit.is_zero()
    }

    /// Sleeps, at most until the limit. Returns false at once if the limit has passed.
    pub(crate) async fn sleep(&mut self) -> bool {
        let left = self.limit.saturating_sub(self.started.elapsed());
        if left.is_zero() {
            return false;
        }
        sleep(self.next.min(left)).await;
        self.next = PAUSE_MAX.min(self.next * 2);
        true
    }
}
