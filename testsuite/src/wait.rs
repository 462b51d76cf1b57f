//! Polling with a timeout, for effects that no reply announces.

use std::time::{Duration, Instant};

/// The default limit for a wait. It is generous, so that a busy machine does not fail a test.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Polls until `condition` returns true.
///
/// # Panics
/// After [`TIMEOUT`], with `description` in the message.
#[track_caller]
pub fn wait_until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
