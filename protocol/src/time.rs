//! Times and deadlines, in Unix milliseconds.

use std::fmt;

/// A point in time: milliseconds since 1970-01-01T00:00:00Z. Range on disk: 0 to 2^48 − 1 (the year 10889).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMs(u64);

impl UnixMs {
    /// The Unix epoch.
    pub const ZERO: UnixMs = UnixMs(0);
    /// The latest time that fits the six-byte field of a record.
    pub const MAX: UnixMs = UnixMs((1 << 48) - 1);

    /// Creates a time from Unix milliseconds, clamped to [`UnixMs::MAX`].
    pub const fn new(ms: u64) -> Self {
        if ms > Self::MAX.0 { Self::MAX } else { UnixMs(ms) }
    }

    /// Milliseconds since the epoch.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for UnixMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The time at which a key expires, in Unix milliseconds. 0 means never.
///
/// The primary computes a deadline once. Recovery, replicas and snapshots never recompute it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Deadline(u64);

impl Deadline {
    /// The key never expires.
    pub const NONE: Deadline = Deadline(0);

    /// The deadline of a kept IDEM record: the latest time that the server's clock can show.
    pub const KEPT: Deadline = Deadline(UnixMs::MAX.0);

    /// Expires at `ms` Unix milliseconds; 0 is [`Deadline::NONE`].
    pub const fn at(ms: u64) -> Self {
        Deadline(ms)
    }

    /// Unix milliseconds, 0 for none.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Whether the key never expires.
    pub const fn is_none(self) -> bool {
        self.0 == 0
    }

    /// Whether the key has a deadline.
    pub const fn is_some(self) -> bool {
        self.0 != 0
    }

    /// Whether `now` has reached the deadline. A key is live while `now < deadline`.
    pub const fn has_expired(self, now: UnixMs) -> bool {
        self.0 != 0 && now.get() >= self.0
    }
}

impl fmt::Display for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
