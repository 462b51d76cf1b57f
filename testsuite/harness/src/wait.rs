//! Polling with a timeout, for effects that no reply announces, and limits on durations.

use std::time::{Duration, Instant};

use crate::env::is_long;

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

/// Like [`wait_until`], with another timeout.
#[track_caller]
pub fn wait_up_to(timeout: Duration, description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + timeout;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Asserts that `attempt` meets `limit` in one of five attempts, so that a busy machine passes. The release gate uses the median.
///
/// `attempt` returns the duration that it has measured. The bug in question must delay every attempt.
#[track_caller]
pub fn assert_within(name: &str, limit: Duration, mut attempt: impl FnMut() -> Duration) {
    const ATTEMPTS: usize = 5;
    let mut times = Vec::new();
    while times.len() < ATTEMPTS && (is_long() || times.iter().all(|time| *time > limit)) {
        times.push(attempt());
    }
    times.sort();
    println!("{name}: {times:.2?}; the limit is {limit:?}");
    assert!(
        times[if is_long() { ATTEMPTS / 2 } else { 0 }] <= limit,
        "{name} takes too long"
    );
}

/// Runs a test whose first steps must finish before a time to live ends.
///
/// `attempt` gets that time, and returns `None` if it was too slow. The next attempt then gets twice the time.
#[track_caller]
pub fn with_enough_time(first: Duration, attempt: impl FnMut(Duration) -> Option<()>) {
    let finished = [first, first * 2, first * 4].into_iter().find_map(attempt);
    assert!(
        finished.is_some(),
        "{:?} is too short for the first steps of the test",
        first * 4
    );
}
