//! One account for the background I/O of a server. It reads no clock, and never sleeps.
//!
//! A task charges the duration of each step, and then pauses until the debt at that moment is paid. Later charges do not
//! extend its pause, so no task starves. Work that clients or free space wait for neither charges nor pauses.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// All tasks together work one part in this many of the time.
const ALL_TASKS_ONE_IN: u32 = 4;
/// The least share of one task. Its short steps would otherwise each wait for a long step of another task.
const ONE_TASK_ONE_IN: u32 = 16;
/// The share of a scrub pass, which can run all day.
const SCRUB_ONE_IN: u32 = 40;
/// One stalled step must not stop all maintenance for minutes.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// The account. Clones share it, so all callers must use the clock of [`Inputs::now`](crate::Inputs::now).
#[derive(Clone, Debug, Default)]
pub struct IoBudget {
    paid_at: Arc<Mutex<Duration>>,
}

impl IoBudget {
    /// Charges a step that has ended at `now`, and returns the pause before the task's next step.
    pub fn charge(&self, took: Duration, now: Duration) -> Duration {
        let mut paid_at = self.paid_at.lock().unwrap_or_else(PoisonError::into_inner);
        // Idle time earns no credit, because clients would notice the burst that spends it.
        let pays_from = now.saturating_sub(took).max(*paid_at);
        *paid_at = (pays_from + took * ALL_TASKS_ONE_IN).min(now + DEBT_MAX);
        paid_at.saturating_sub(now).min(took * (ONE_TASK_ONE_IN - 1))
    }

    /// Like [`IoBudget::charge`], with the longer pause of a scrub pass. Other tasks can use that time.
    pub fn charge_scrub(&self, took: Duration, now: Duration) -> Duration {
        self.charge(took, now);
        (took * (SCRUB_ONE_IN - 1)).min(DEBT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Charge = fn(&IoBudget, Duration, Duration) -> Duration;
    const TASK: Charge = IoBudget::charge;
    const SCRUB: Charge = IoBudget::charge_scrub;

    /// Runs tasks with steps of these milliseconds for 1,000 seconds. Returns the seconds that each has worked.
    fn per_mille<const N: usize>(tasks: [(Charge, u64); N]) -> [u64; N] {
        let budget = IoBudget::default();
        let steps = tasks.map(|(_, step_ms)| Duration::from_millis(step_ms));
        let mut ends = steps;
        let mut worked = [Duration::ZERO; N];
        loop {
            let task = (0..N).min_by_key(|task| ends[*task]).unwrap();
            if ends[task] > Duration::from_secs(1000) {
                return worked.map(|time| time.as_secs());
            }
            worked[task] += steps[task];
            ends[task] += tasks[task].0(&budget, steps[task], ends[task]) + steps[task];
        }
    }

    #[test]
    fn tasks_share_a_quarter_of_the_time() {
        assert_eq!(per_mille([(TASK, 10)]), [250]);
        assert_eq!(per_mille([(TASK, 10); 3]), [83; 3]);
    }

    #[test]
    fn long_steps_do_not_starve_short_ones() {
        assert_eq!(per_mille([(TASK, 100), (TASK, 1)]), [187, 62]);
    }

    #[test]
    fn a_scrub_leaves_most_of_the_budget() {
        assert_eq!(per_mille([(SCRUB, 2)]), [25]);
        assert_eq!(per_mille([(SCRUB, 2), (TASK, 10)]), [25, 218]);
    }

    #[test]
    fn a_stall_is_paid_after_a_second() {
        let stall = Duration::from_secs(60);
        let step = Duration::from_millis(1);
        for charge in [TASK, SCRUB] {
            let budget = IoBudget::default();
            let pause = charge(&budget, stall, stall);
            assert_eq!(pause, Duration::from_secs(1));
            assert_eq!(budget.charge(step, stall + pause + step), 3 * step);
        }
    }
}
