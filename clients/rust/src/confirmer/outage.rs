//! Decides whether `retry_for` repeats a command, and logs the start of an outage.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::pauses::Pauses;
use crate::error::Error;

/// While one shard is down, each reply of another shard looks like the end of the outage.
const WARNING_INTERVAL_MIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Outage {
    /// No command has been answered since the last warning.
    is_logged: AtomicBool,
    logged_at: Mutex<Option<Instant>>,
}

impl Outage {
    /// Returns true after a pause if the command should be sent again.
    pub(super) async fn wait_to_repeat(&self, error: &Error, pauses: &mut Pauses) -> bool {
        if !error.may_end_with_failover() {
            return false;
        }
        if !pauses.is_off() {
            self.warn(error);
        }
        pauses.sleep().await
    }

    /// The server has answered. Every call gets here, so it writes to the shared flag only after an outage.
    pub(super) fn end(&self) {
        if self.is_logged.load(Relaxed) {
            self.is_logged.store(false, Relaxed);
        }
    }

    /// The message of `error` has the server's address.
    fn warn(&self, error: &Error) {
        let mut logged_at = self.logged_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = logged_at.is_some_and(|at| at.elapsed() < WARNING_INTERVAL_MIN);
        if is_recent || self.is_logged.swap(true, Relaxed) {
            return;
        }
        *logged_at = Some(Instant::now());
        drop(logged_at);
        tracing::warn!("idemd is unavailable, so each call retries until its retry_for has passed: {error}");
    }
}
