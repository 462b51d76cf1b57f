//! In a cluster, each group costs three syncs and four messages. A busy primary therefore keeps a small group open until the
//! members have acknowledged the last one.

use std::time::{Duration, Instant};

use idem_protocol::Lsn;

/// Only a group of this size delays the next one. With few clients, the wait costs more than it saves.
const BUSY_RECORDS: u32 = 8;
/// A group of this size is worth its syncs and messages.
const DELAYED_RECORDS_MAX: u32 = 32;
/// Distant members must not limit the primary to one group per round trip.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(1);

/// The wait that one group imposes on the next.
#[derive(Clone, Copy)]
pub(super) struct CommitDelay {
    end: Lsn,
    deadline: Instant,
}

impl CommitDelay {
    /// The delay after a group of `records` that ends at `end`.
    pub(super) fn after(records: u32, end: Lsn, submitted_at: Instant) -> Option<CommitDelay> {
        (records >= BUSY_RECORDS).then(|| CommitDelay {
            end,
            deadline: submitted_at + COMMIT_DELAY_MAX,
        })
    }

    /// The time up to which an open group of `records` waits.
    pub(super) fn until(self, records: u32, barrier: Lsn) -> Option<Instant> {
        (records < DELAYED_RECORDS_MAX && barrier < self.end).then_some(self.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::{CommitDelay, Duration, Instant, Lsn};

    #[test]
    fn only_a_small_group_behind_a_large_unacknowledged_one_waits() {
        let now = Instant::now();
        let until = |last, open, barrier| {
            CommitDelay::after(last, Lsn::new(100), now)?.until(open, Lsn::new(barrier))
        };
        assert_eq!(until(8, 31, 99), Some(now + Duration::from_millis(1)));
        assert_eq!([until(7, 31, 99), until(8, 32, 99), until(8, 31, 100)], [None; 3]);
    }
}
