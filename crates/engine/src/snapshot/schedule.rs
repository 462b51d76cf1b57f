//! Decides when a snapshot is due.
//!
//! The log between two snapshots is at least as long as the first of them. Snapshots therefore write about one byte per
//! byte of log, at any size. Further snapshots run only to free disk space, to replace a damaged file, or
//! after a backlog has spilled.

use idem_protocol::Lsn;
use idem_protocol::snapshot::SNAPSHOTS_KEPT;

/// The inputs of [`Schedule::check`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Conditions {
    /// The end of the log.
    pub appended: Lsn,
    /// `snapshot-wal-bytes`.
    pub every_bytes: u64,
    /// The result files that only snapshots hold.
    pub held_bytes: u64,
    /// The bytes that were spilled since the newest snapshot.
    pub spilled_since_snapshot: u64,
    /// A kept snapshot's list of result files does not match the disk.
    pub is_list_outdated: bool,
    /// A snapshot must replace a damaged segment or snapshot.
    pub is_repairing: bool,
    /// While the disk lacks space: the expected size of the next snapshot.
    pub shortage: Option<u64>,
}

/// The result of [`Schedule::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// No snapshot is due.
    No,
    /// A snapshot is due.
    Now,
    /// A snapshot is wanted, but it needs a new start lsn. A primary appends a Clock record.
    AfterAppend,
}

/// The state of the schedule.
#[derive(Clone, Copy, Debug, Default)]
pub struct Schedule {
    newest: Option<(Lsn, u64)>,
    /// The snapshots that a shortage still asks for.
    owed: u8,
    /// The expected snapshot size when the present shortage last asked for snapshots.
    shortage: Option<u64>,
}

impl Schedule {
    /// The start lsn of the newest snapshot.
    pub fn newest(&self) -> Option<Lsn> {
        self.newest.map(|(start, _)| start)
    }

    /// Records a snapshot that was published, or loaded at the start.
    pub fn published(&mut self, start: Lsn, bytes: u64) {
        self.newest = Some((start, bytes));
        self.owed = self.owed.saturating_sub(1);
    }

    /// Whether a snapshot is due. Call it only while none is running.
    pub fn check(&mut self, now: Conditions) -> Due {
        match (self.shortage, now.shortage) {
            (_, None) => (self.owed, self.shortage) = (0, None),
            (Some(before), Some(expected)) if expected >= before / 2 => {}
            // A new shortage frees the log between the snapshots. Later, smaller snapshots replace larger ones.
            _ => (self.owed, self.shortage) = (SNAPSHOTS_KEPT, now.shortage),
        }
        let (start, bytes) = self.newest.unwrap_or_default();
        let (grown, interval) = (
            now.appended.get().saturating_sub(start.get()),
            now.every_bytes.max(bytes),
        );
        let held_max = if now.shortage.is_some() {
            1
        } else {
            interval.saturating_mul(2)
        };
        // Spilled bytes beyond the log's growth were stored in the snapshot. Each start would load and spill them again.
        let is_bloated =
            now.spilled_since_snapshot.saturating_sub(grown) >= now.every_bytes.max(bytes / 2).max(1);
        let is_wanted = self.owed > 0
            || now.held_bytes >= held_max
            || now.is_list_outdated
            || now.is_repairing
            || is_bloated;
        match grown {
            0 if is_wanted => Due::AfterAppend,
            _ if is_wanted || grown >= interval => Due::Now,
            _ => Due::No,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY: u64 = 1000;

    fn at(appended: u64) -> Conditions {
        Conditions {
            appended: Lsn::new(appended),
            every_bytes: EVERY,
            ..Conditions::default()
        }
    }

    #[test]
    fn snapshots_write_a_bounded_multiple_of_the_log_at_any_size() {
        // The state keeps this percentage of the log's bytes.
        for percent in [1, 6, 50, 100] {
            let (mut schedule, mut written) = (Schedule::default(), 0);
            for appended in (0..10_000_000).step_by(100) {
                if schedule.check(at(appended)) == Due::Now {
                    schedule.published(Lsn::new(appended), appended * percent / 100);
                    written += appended * percent / 100;
                }
                assert!(
                    written <= appended * (100 + percent) / 100,
                    "{percent} % at {appended}"
                );
            }
            assert!(written > 0);
        }
    }

    #[test]
    fn held_files_make_a_snapshot_due_once_the_log_has_grown() {
        let mut schedule = Schedule::default();
        schedule.published(Lsn::new(50), 3 * EVERY);
        let mut check = |appended, held_bytes| {
            schedule.check(Conditions {
                held_bytes,
                ..at(appended)
            })
        };
        assert_eq!(check(51, 6 * EVERY - 1), Due::No);
        assert_eq!(check(50, 6 * EVERY), Due::AfterAppend);
        assert_eq!(check(51, 6 * EVERY), Due::Now);
    }

    #[test]
    fn a_snapshot_is_due_when_half_of_the_newest_one_has_spilled() {
        let mut schedule = Schedule::default();
        schedule.published(Lsn::new(50), 10 * EVERY);
        let mut check = |appended, spilled_since_snapshot| {
            schedule.check(Conditions {
                spilled_since_snapshot,
                ..at(appended)
            })
        };
        assert_eq!(check(50, 5 * EVERY), Due::AfterAppend);
        assert_eq!(check(51, 5 * EVERY), Due::No);
        assert_eq!(check(51, 5 * EVERY + 1), Due::Now);
        assert_eq!(check(9 * EVERY, 9 * EVERY), Due::No, "a steady load");
    }

    #[test]
    fn a_shortage_causes_two_snapshots_and_two_more_when_the_data_halves() {
        let (mut schedule, mut appended) = (Schedule::default(), 0);
        for (shortage, expected) in [
            (Some(800), 2),
            (Some(400), 0),
            (Some(399), 2),
            (None, 0),
            (Some(399), 2),
        ] {
            let mut taken = 0;
            loop {
                match schedule.check(Conditions {
                    shortage,
                    ..at(appended)
                }) {
                    Due::No => break,
                    Due::AfterAppend => appended += 24,
                    Due::Now => {
                        schedule.published(Lsn::new(appended), 10);
                        taken += 1;
                    }
                }
            }
            assert_eq!(taken, expected, "{shortage:?}");
        }
    }
}
