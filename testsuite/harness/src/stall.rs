//! Simulates a busy machine, to find tests that depend on the speed of their own thread.
//!
//! A test that kills two nodes usually does so within a millisecond. On a busy machine, the second node has time to
//! react to the first kill. `IDEM_STALL_MS` makes such a race likely on an idle machine too.

use std::cell::RefCell;
use std::sync::LazyLock;
use std::time::Duration;

use crate::env;
use crate::rng::{Rng, seed};

static LONGEST_MS: LazyLock<u64> = LazyLock::new(|| env::number("IDEM_STALL_MS", 0));

thread_local! {
    static STATE: RefCell<(Rng, u64)> = RefCell::new((Rng::new(seed(1)), 0));
}

/// Sleeps for a random time up to `IDEM_STALL_MS`.
pub(crate) fn stall() {
    if *LONGEST_MS > 0 {
        let millis = STATE.with_borrow_mut(|(rng, _)| rng.below(*LONGEST_MS));
        std::thread::sleep(Duration::from_millis(millis));
    }
}

/// Like [`stall`], for a step that a thread may repeat millions of times. Step `n` stalls with a chance of 10 / `n`.
pub(crate) fn stall_sometimes() {
    let is_due = |(rng, steps): &mut (Rng, u64)| {
        *steps += 1;
        rng.below(*steps) < 10
    };
    if *LONGEST_MS > 0 && STATE.with_borrow_mut(is_due) {
        stall();
    }
}
