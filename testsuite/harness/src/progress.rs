//! The link between a test and its background load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use crate::wait::wait_until;

/// The workers count their operations here, and run until the test stops them. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    operations: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
}

impl Progress {
    /// Counts a finished operation.
    pub fn add_one(&self) {
        self.operations.fetch_add(1, SeqCst);
    }

    /// The finished operations.
    pub fn count(&self) -> u64 {
        self.operations.load(SeqCst)
    }

    /// Waits until the workers have finished `count` more operations.
    #[track_caller]
    pub fn wait_for_more(&self, count: u64) {
        let goal = self.count() + count;
        wait_until("the load finishes more operations", || self.count() >= goal);
    }

    /// Whether the workers must continue.
    pub fn is_running(&self) -> bool {
        !self.is_stopped.load(SeqCst)
    }

    /// Returns the guard that stops the workers.
    pub fn stop_on_drop(&self) -> StopOnDrop {
        StopOnDrop(Arc::clone(&self.is_stopped))
    }
}

/// Stops the workers when it is dropped, so that a failing test stops them too.
#[derive(Debug)]
#[must_use]
pub struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}
