//! Decides how full the disk is. The [space table](idem_engine::space) says what each level means for a write.

use idem_engine::{Node, Space};
use idem_protocol::snapshot::SNAPSHOTS_RETAINED;
use idem_wal::batch::SPARES_READY;

use crate::log::StoreLog;

/// A snapshot's bytes for one result file.
const LISTED_FILE_BYTES: u64 = 96;
/// New spares compete with the files for space. They count only up to this multiple of the result files, because a few
/// results must not stop a node whose spares are large for its disk.
const SPARE_BYTES_PER_RESULT_BYTE: u64 = 4;
/// Imports and compaction leave this multiple of all needs. A cancelled import still needs log and snapshots to free its space.
const BACKGROUND_MARGIN: u64 = 2;

/// The free bytes for an unprivileged process. Each directory can be a mount of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreeSpace {
    /// On the disk of the log.
    pub log: u64,
    /// On the fullest disk of the results, the index and the snapshots.
    pub files: u64,
}

/// Everything that decides the level.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) free: FreeSpace,
    /// The length of all result files, including the dead ones and those of the open span.
    pub(crate) result_bytes: u64,
    /// The rest of the files and their index, and a merge.
    pub(crate) unwritten_bytes: u64,
    /// The length of the next snapshot.
    pub(crate) snapshot_bytes: u64,
    /// The length of a full set of spares.
    pub(crate) spare_bytes: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) is_snapshot_running: bool,
    /// The last write of a result file has failed.
    pub(crate) has_write_failed: bool,
    /// The level that the log reports.
    pub(crate) log: Space,
    /// The level until now.
    pub(crate) before: Space,
}

impl Usage {
    pub(crate) fn space(&self) -> Space {
        if self.has_write_failed {
            Space::Short
        } else {
            self.measured_space()
        }
    }

    /// The level by the free bytes alone. A write can also fail on an empty disk, for example without file descriptors.
    pub(crate) fn measured_space(&self) -> Space {
        if !self.files_fit() {
            Space::Short
        } else if self.log == Space::NoSpare {
            Space::NoSpare
        } else if self.room_bytes() == 0 {
            Space::Tight
        } else {
            Space::Ample
        }
    }

    /// A node without results is limited only by its log.
    pub(crate) fn files_fit(&self) -> bool {
        self.result_bytes == 0 || self.free.files >= self.needed_bytes()
    }

    /// The free bytes below which the disk is [`Space::Short`].
    pub(crate) fn needed_bytes(&self) -> u64 {
        let mut spare_bytes = self.spare_bytes;
        let mut snapshots = u64::from(SNAPSHOTS_RETAINED);
        if self.before == Space::Short {
            // Without the extra segment, the next write would make the disk short again.
            spare_bytes += self.segment_bytes;
        } else if self.is_snapshot_running {
            // The running snapshot is taking its space already. A short disk must not count that, because it starts
            // snapshots, and both would repeat forever.
            snapshots -= 1;
        }
        let spare_bytes = spare_bytes.min(SPARE_BYTES_PER_RESULT_BYTE * self.result_bytes);
        spare_bytes + self.unwritten_bytes + snapshots * self.snapshot_bytes
    }

    /// The bytes that imports and compaction may take.
    pub(crate) fn room_bytes(&self) -> u64 {
        let all_needs =
            self.spare_bytes + self.unwritten_bytes + u64::from(SNAPSHOTS_RETAINED) * self.snapshot_bytes;
        let for_files = self.free.files.saturating_sub(BACKGROUND_MARGIN * all_needs);
        let for_log = self.free.log.saturating_sub(BACKGROUND_MARGIN * self.spare_bytes);
        for_files.min(for_log)
    }
}

/// Estimates the length of the next snapshot. An entry takes about as many bytes there as in memory, and an item takes none.
pub(crate) fn snapshot_bytes(node: &Node) -> u64 {
    // An item takes about an eighth more memory than it counts for.
    let item_bytes = node.keyspace().resident_bytes() / 8 * 9;
    let entry_bytes = node.used_bytes().saturating_sub(item_bytes);
    entry_bytes + node.catalog().listed().len() as u64 * LISTED_FILE_BYTES
}

/// The length of a full set of spares.
pub(crate) fn spare_bytes(log: &StoreLog) -> u64 {
    let regular_bytes = SPARES_READY as u64 * log.segment_bytes();
    regular_bytes.max(log.segment_bytes() + log.batch.completion_spare_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The disk must be short below `tight_from` free bytes, and ample above twice its needs.
    #[track_caller]
    fn check(change: fn(&mut Usage), tight_from: u64) {
        let mut usage = Usage {
            result_bytes: 1000,
            unwritten_bytes: 3,
            snapshot_bytes: 10,
            spare_bytes: 200,
            segment_bytes: 100,
            ..Usage::default()
        };
        change(&mut usage);
        for bytes in 0..500 {
            usage.free = FreeSpace {
                log: bytes,
                files: bytes,
            };
            let expected = match bytes {
                _ if bytes < tight_from => Space::Short,
                ..=446 => Space::Tight,
                _ => Space::Ample,
            };
            assert_eq!(usage.space(), expected.max(usage.log), "{usage:?}");
        }
    }

    #[test]
    fn a_disk_is_short_without_room_for_spares_files_and_two_snapshots() {
        check(|_| {}, 223);
        check(|usage| usage.log = Space::NoSpare, 223);
        check(|usage| usage.is_snapshot_running = true, 213);
        check(|usage| usage.result_bytes = 10, 63);
        check(|usage| usage.result_bytes = 0, 0);
        check(|usage| usage.has_write_failed = true, u64::MAX);
    }

    #[test]
    fn a_failed_write_does_not_change_the_measured_level() {
        let usage = Usage {
            free: FreeSpace { log: 1, files: 1 },
            has_write_failed: true,
            ..Usage::default()
        };
        assert_eq!(usage.space(), Space::Short);
        assert_eq!(usage.measured_space(), Space::Ample);
    }

    #[test]
    fn a_short_disk_recovers_a_segment_later_and_not_by_its_own_snapshot() {
        check(|usage| usage.before = Space::Short, 323);
        check(
            |usage| {
                usage.before = Space::Short;
                usage.is_snapshot_running = true;
            },
            323,
        );
    }
}
