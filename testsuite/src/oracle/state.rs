//! The state that the writers and readers of a run share.

use std::sync::atomic::{AtomicU64, Ordering};

use super::deadlines::Deadlines;
use super::shared::SharedKeys;

/// The observations that all clients of a run share.
#[derive(Debug)]
pub struct Oracle {
    /// The observed deadlines.
    pub deadlines: Deadlines,
    /// The keys that all writers compete for.
    pub shared: SharedKeys,
    /// Whether the test makes the disk fail. If so, `MISCONF` and `IOERR` stop a client like a broken connection.
    /// Otherwise they are violations.
    pub disk_may_fail: bool,
    /// For each writer, the newest operation that a reader observed.
    observed: Vec<AtomicU64>,
}

impl Oracle {
    /// An empty oracle for `writers` writers.
    pub fn new(writers: usize) -> Oracle {
        Oracle {
            deadlines: Deadlines::default(),
            shared: SharedKeys::default(),
            disk_may_fail: false,
            observed: (0..writers).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Records that a reader observed operation `seq` of `writer`.
    pub fn observe(&self, writer: usize, seq: u64) {
        self.observed[writer].fetch_max(seq, Ordering::SeqCst);
    }

    /// The newest observed operation of `writer`, or 0 if there is none.
    pub fn observed(&self, writer: usize) -> u64 {
        self.observed[writer].load(Ordering::SeqCst)
    }
}
