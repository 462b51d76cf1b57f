//! Polling with a timeout, for effects that no reply announces, and limits on durations.

use std::time::{Duration, Instant};

/// The default limit for a wait. It is generous, so that a busy machine does not fail a test.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Polls until `condition` returns true.
///
/// # Panics
/// After [`TIMEOUT`], with `description` in the message.
#[track_caller]
pub fn wait_until(description: &str, condition: impl FnMut() -> bool) {
    wait_up_to(TIMEOUT, description, condition);
}

/// Like [`wait_until`], for the effect of a scrub pass. A pass multiplies each delay of a busy machine by 40.
#[track_caller]
pub fn wait_for_scrub(description: &str, condition: impl FnMut() -> bool) {
    wait_up_to(TIMEOUT * 5, description, condition);
}

#[track_caller]
fn wait_up_to(timeout: Duration, description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + timeout;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Asserts that `took` is below `limit`, but only with `IDEM_LONG=1`.
///
/// The default tier must pass on a busy machine, where a duration says nothing about the code.
#[track_caller]
pub fn assert_fast(description: &str, took: Duration, limit: Duration) {
    assert!(
        !crate::env::is_long() || took < limit,
        "{description} took {took:?}; the limit is {limit:?}"
    );
}
