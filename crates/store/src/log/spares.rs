//! Tracks spare segment allocation.
//!
//! A record must fit the rest of the current segment or a ready spare. Otherwise the command waits while housekeeping
//! allocates a spare. If that fails, the command gets `MISCONF`, because the disk may stay full for hours. Failures are
//! tracked by size, so one huge value does not block small writes.
//!
//! This module does no I/O. [`Spares::next_spare`] requests work; [`Spares::ready`] and [`Spares::failed`] report results.

use std::time::Duration;

/// The delay before a failed allocation is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Spares of at least `bytes` are refused until `retry_at`.
#[derive(Debug)]
struct SpareBackoff {
    bytes: u64,
    retry_at: Duration,
}

/// The allocation state. All sizes are file sizes in bytes.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    /// The size that housekeeping is allocating.
    allocating: Option<u64>,
    /// A command waits for that allocation.
    allocation_is_urgent: bool,
    /// The largest size that a waiting command needs.
    wanted: Option<u64>,
    backoff: Option<SpareBackoff>,
    /// The smallest size whose failure was logged and has not been cleared.
    smallest_failed_bytes: Option<u64>,
    /// The wal thread cannot write, so no record may be appended.
    is_failing: bool,
    expects_failure: bool,
}

impl Spares {
    /// Notes that the start found too little free space for a completion spare.
    pub(crate) fn expect_failure(&mut self) {
        self.expects_failure = true;
    }

    /// Whether space was low at the start, and no allocation has succeeded since.
    pub(crate) fn expects_failure(&self) -> bool {
        self.expects_failure
    }

    /// Whether the wal thread cannot write.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Records whether the wal thread cannot write.
    pub(crate) fn set_failing(&mut self, is_failing: bool) {
        self.is_failing = is_failing;
    }

    /// Whether an allocation failed and none of at least that size has succeeded since.
    pub(crate) fn has_failed(&self) -> bool {
        self.smallest_failed_bytes.is_some()
    }

    /// Like [`Spares::has_failed`], but ignores allocations above `bytes`.
    pub(crate) fn has_failed_up_to(&self, bytes: u64) -> bool {
        self.smallest_failed_bytes
            .is_some_and(|failed_bytes| failed_bytes <= bytes)
    }

    /// Whether an allocation of at most `bytes` has failed, and its retry is not due yet.
    pub(crate) fn is_refused(&self, bytes: u64) -> bool {
        self.backoff
            .as_ref()
            .is_some_and(|backoff| bytes >= backoff.bytes)
    }

    /// Requests a spare of `bytes` for a waiting command.
    pub(crate) fn request(&mut self, bytes: u64) {
        assert!(
            !self.is_refused(bytes),
            "a write waits only for a spare that can come"
        );
        self.wanted = self.wanted.max(Some(bytes));
    }

    /// Whether a command waits for a spare.
    pub(crate) fn is_waited_for(&self) -> bool {
        self.wanted.is_some() || (self.allocating.is_some() && self.allocation_is_urgent)
    }

    /// Returns the size to allocate next, which the caller must pass to housekeeping. `ahead` is the size that the
    /// batch wants preallocated.
    pub(crate) fn next_spare(&mut self, ahead: Option<u64>, now: Duration) -> Option<u64> {
        if self.allocating.is_some() {
            return None;
        }
        if let Some(backoff) = &self.backoff
            && now >= backoff.retry_at
        {
            // An oversized spare is retried only when a command needs it again. Each attempt fills the disk with zeros.
            self.backoff = None;
        }
        let is_urgent = self.wanted.is_some();
        let wanted = self.wanted.take().or(ahead)?;
        if self.is_refused(wanted) {
            return None;
        }
        self.allocating = Some(wanted);
        self.allocation_is_urgent = is_urgent;
        self.allocating
    }

    /// A spare of `bytes` is ready.
    pub(crate) fn ready(&mut self, bytes: u64) {
        self.expects_failure = false;
        self.allocating = None;
        if self
            .smallest_failed_bytes
            .is_some_and(|failed_bytes| bytes >= failed_bytes)
        {
            self.smallest_failed_bytes = None;
        }
        if self
            .backoff
            .as_ref()
            .is_some_and(|backoff| bytes >= backoff.bytes)
        {
            self.backoff = None;
        }
        if self.wanted.is_some_and(|wanted| wanted <= bytes) {
            self.wanted = None;
        }
    }

    /// Records a failed allocation. Returns true if the failure is new and should be logged.
    pub(crate) fn failed(&mut self, bytes: u64, now: Duration) -> bool {
        self.allocating = None;
        let is_new = self
            .smallest_failed_bytes
            .is_none_or(|failed_bytes| bytes < failed_bytes);
        if is_new {
            self.smallest_failed_bytes = Some(bytes);
        }
        if self.wanted.is_some_and(|wanted| wanted >= bytes) {
            self.wanted = None;
        }
        self.backoff = Some(SpareBackoff {
            bytes,
            retry_at: now + RETRY_AFTER,
        });
        is_new
    }

    /// Clears the failures after `wal-segment-bytes` has changed.
    pub(crate) fn forget_failures(&mut self) {
        self.backoff = None;
        self.smallest_failed_bytes = None;
    }
}

#[cfg(test)]
mod tests {
    use super::{RETRY_AFTER, Spares};
    use std::time::Duration;

    const SEGMENT: u64 = 1 << 20;
    const HUGE: u64 = 100 << 20;

    fn check(space: &mut Spares, bytes: u64, waits: bool) {
        assert_eq!(!space.is_refused(bytes), waits, "{bytes} {space:?}");
        if waits {
            space.request(bytes);
        }
    }

    #[test]
    fn one_spare_at_a_time_and_the_waiting_command_first() {
        let mut space = Spares::default();
        let now = Duration::ZERO;
        assert_eq!(space.next_spare(None, now), None);
        assert_eq!(space.next_spare(Some(SEGMENT), now), Some(SEGMENT));
        check(&mut space, HUGE, true);
        check(&mut space, SEGMENT, true);
        assert_eq!(space.next_spare(Some(SEGMENT), now), None);
        space.ready(SEGMENT);
        assert_eq!(space.next_spare(Some(SEGMENT), now), Some(HUGE));
        space.ready(HUGE);
        assert_eq!(space.next_spare(None, now), None);
    }

    #[test]
    fn a_failed_size_is_refused_until_the_retry() {
        let mut space = Spares::default();
        let now = Duration::ZERO;
        check(&mut space, HUGE, true);
        assert_eq!(space.next_spare(None, now), Some(HUGE));
        assert!(space.failed(HUGE, now));
        check(&mut space, HUGE, false);
        check(&mut space, HUGE + 1, false);
        // Smaller allocations continue and do not clear the larger failure.
        check(&mut space, SEGMENT, true);
        assert_eq!(space.next_spare(None, now), Some(SEGMENT));
        space.ready(SEGMENT);
        check(&mut space, HUGE, false);
        assert_eq!(space.next_spare(None, now + RETRY_AFTER), None);
        check(&mut space, HUGE, true);
        assert_eq!(space.next_spare(None, now + RETRY_AFTER), Some(HUGE));
    }

    #[test]
    fn a_new_segment_size_is_tried_immediately() {
        let mut space = Spares::default();
        let now = Duration::ZERO;
        assert_eq!(space.next_spare(Some(HUGE), now), Some(HUGE));
        space.failed(HUGE, now);
        space.forget_failures();
        assert!(!space.has_failed());
        assert_eq!(space.next_spare(Some(SEGMENT), now), Some(SEGMENT));
        check(&mut space, HUGE, true);
        // The size changes while an allocation of the old size is still running.
        let mut space = Spares::default();
        assert_eq!(space.next_spare(Some(HUGE), now), Some(HUGE));
        space.forget_failures();
        assert_eq!(space.next_spare(Some(SEGMENT), now), None, "one at a time");
        assert!(space.failed(HUGE, now));
        assert_eq!(space.next_spare(Some(SEGMENT), now), Some(SEGMENT));
        space.ready(SEGMENT);
    }

    #[test]
    fn preallocation_is_retried_every_second() {
        let mut space = Spares::default();
        let mut now = Duration::ZERO;
        for round in 0..3 {
            assert_eq!(space.next_spare(Some(SEGMENT), now), Some(SEGMENT));
            assert_eq!(space.failed(SEGMENT, now), round == 0);
            assert!(space.has_failed());
            assert_eq!(space.next_spare(Some(SEGMENT), now), None);
            check(&mut space, SEGMENT, false);
            now += RETRY_AFTER;
        }
        assert_eq!(space.next_spare(Some(SEGMENT), now), Some(SEGMENT));
        space.ready(SEGMENT);
        check(&mut space, SEGMENT, true);
        assert!(!space.has_failed());
    }
}
