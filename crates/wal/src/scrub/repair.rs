//! Decides how a running server replaces damaged segments and snapshots from its memory.
//!
//! The log leaves a damaged segment first. After one snapshot in a later segment, neither a start nor a replica needs a
//! damaged file. After a second one, retention moves the damaged files aside.

use std::collections::BTreeSet;

use idem_protocol::Lsn;
use idem_protocol::snapshot::SNAPSHOTS_RETAINED;

use super::DataFile;
use crate::batch::Batch;

/// The repair of the log, as a state machine without I/O.
#[derive(Clone, Debug, Default)]
pub struct LogRepair {
    /// The damaged files that are not replaced yet.
    files: BTreeSet<DataFile>,
    /// Those that are no longer in place. A missing file is among them from the start.
    gone: BTreeSet<DataFile>,
    /// Only a snapshot that starts above this lsn counts. It is `None` while the newest segment is damaged.
    bound: Option<Lsn>,
    /// The snapshots that are still needed.
    owed: u8,
}

impl LogRepair {
    /// Notes a damaged segment or snapshot. Returns true if it is news; the caller then sends
    /// [`Task::NoteDamage`](crate::housekeeping::Task::NoteDamage).
    pub fn found(&mut self, file: DataFile) -> bool {
        let is_new = self.files.insert(file);
        if is_new {
            self.bound = None;
            self.owed = SNAPSHOTS_RETAINED;
        }
        is_new
    }

    /// Makes `batch` leave a damaged segment. Returns whether a snapshot is due.
    pub fn advance(&mut self, batch: &mut Batch) -> bool {
        if self.owed > 0 && self.bound.is_none() {
            let newest = batch.segment_first();
            if self.files.contains(&DataFile::Segment(newest)) {
                batch.end_segment();
                return false;
            }
            let starts = self.files.iter().filter_map(|file| match file {
                DataFile::Snapshot(start) => Some(*start),
                _ => None,
            });
            self.bound = Some(starts.fold(newest, Lsn::max));
        }
        self.owed > 0
    }

    /// Notes a published snapshot.
    pub fn published(&mut self, start: Lsn) {
        if self.owed > 0 && self.bound.is_some_and(|bound| start > bound) {
            self.bound = Some(start);
            self.owed -= 1;
        }
        self.forget_replaced();
    }

    /// Notes that a damaged file is no longer in place.
    pub fn moved_aside(&mut self, file: DataFile) {
        self.gone.insert(file);
        self.forget_replaced();
    }

    fn forget_replaced(&mut self) {
        if self.owed == 0 {
            self.files = &self.files - &std::mem::take(&mut self.gone);
        }
    }

    /// Whether snapshots are still needed. Each needs a longer log.
    pub fn is_running(&self) -> bool {
        self.owed > 0
    }

    /// Whether a start or a replica could still need a damaged file.
    pub fn is_log_damaged(&self) -> bool {
        self.owed == SNAPSHOTS_RETAINED
    }

    /// The number of damaged files that are not replaced yet.
    pub fn damaged_files(&self) -> usize {
        self.files.len()
    }
}
