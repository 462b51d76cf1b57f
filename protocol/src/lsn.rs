//! Positions in the stream of records.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A log sequence number: the number of record bytes before this position.
///
/// Frame and segment headers do not count, so an lsn identifies the same byte on every node and in every tool. The
/// control file reserves 2^64 − 1 for "none".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lsn(u64);

impl Lsn {
    /// The beginning of every log.
    pub const ZERO: Lsn = Lsn(0);
    /// Above every real position.
    pub const MAX: Lsn = Lsn(u64::MAX);

    /// The position after `bytes` record bytes.
    pub const fn new(bytes: u64) -> Self {
        Lsn(bytes)
    }

    /// The number of record bytes before this position.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Advances the position by `bytes`.
    ///
    /// # Panics
    /// On overflow, which takes five centuries at 1 GB/s. Use [`Lsn::checked_plus`] for positions read from input.
    #[must_use]
    pub const fn plus(self, bytes: u64) -> Self {
        Lsn(self
            .0
            .checked_add(bytes)
            .expect("an lsn of a log that we write does not overflow"))
    }

    /// Advances the position by `bytes`, or returns `None` on overflow.
    #[must_use]
    pub const fn checked_plus(self, bytes: u64) -> Option<Self> {
        match self.0.checked_add(bytes) {
            Some(sum) => Some(Lsn(sum)),
            None => None,
        }
    }

    /// The number of record bytes between `earlier` and this position.
    ///
    /// # Panics
    /// If `earlier` is greater than `self`.
    #[must_use]
    pub const fn bytes_since(self, earlier: Lsn) -> u64 {
        assert!(earlier.0 <= self.0, "lsn subtraction underflows");
        self.0 - earlier.0
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
