//! The answers that the server and the simulator take from the state machine.

use std::collections::BTreeSet;

use idem_engine::{Log, Node, Reservation, Space, Write};
use idem_protocol::Lsn;
use idem_protocol::results::FileId;
use idem_wal::recovery::epoch_start_bytes_max;

use super::Store;
use crate::budget::IoBudget;
use crate::log::StoreLog;

impl Store {
    /// Whether [`Store::advance`] has more work at once.
    pub fn is_busy(&self) -> bool {
        self.writing.is_releasing || !self.events.is_empty()
    }

    /// The store's kinds of background work, each with whether it is running or due. Work that waits for a pause counts too.
    pub fn background_work(&self, node: &Node) -> [(bool, &'static str); 5] {
        let is_compacting = self.compaction.has_work() || !self.compaction.has_searched_all(node);
        let is_repairing = self.log_repair.is_running() || self.newly_damaged_results().next().is_some();
        [
            (self.writing.has_work(), "the result files and their index"),
            (self.snapshots.has_work(), "the store's next snapshot"),
            (self.removal.has_work(), "the removal of dead result files"),
            (is_compacting, "the compaction of result files"),
            (is_repairing, "the repair of a file"),
        ]
    }

    /// The account on which the caller's own background tasks draw too.
    pub fn budget(&self) -> &IoBudget {
        &self.budget
    }

    /// How full the disk is.
    pub fn space(&self) -> Space {
        self.space
    }

    /// Whether the node cannot append a received record of this length, or an EpochStart. The call can request a spare.
    pub fn probe_unwritable(&self, log: &mut StoreLog, record_bytes: Option<u64>) -> bool {
        if self.stops_reading {
            return true;
        }
        // On a healthy disk, the record only waits.
        if !log.has_disk_error() {
            return false;
        }
        let bytes = record_bytes.unwrap_or(0).max(epoch_start_bytes_max());
        log.reserve(Write::Essential, bytes) != Reservation::Granted
    }

    /// Whether the disk is full: the node frees what it can, and a cluster keeps the remaining space for completions.
    pub fn lacks_space(&self) -> bool {
        self.space >= Space::NoSpare
    }

    /// Whether the result files in `diverged/` may stay. They can be the only copy, so only a lack of free bytes removes them.
    pub fn keeps_diverged(&self) -> bool {
        match self.measured_space {
            Space::Ample => true,
            // A repair may need them.
            Space::Tight => self.damaged_files() > 0,
            Space::NoSpare | Space::Short => false,
        }
    }

    /// The files that a member must copy intact: all live ones, until their repair has failed or a full disk can stop it.
    pub fn repairable_files(&self, node: &Node) -> BTreeSet<FileId> {
        if self.space == Space::Short {
            return BTreeSet::new();
        }
        let live = node.catalog().listed().map(|file| file.id);
        live.filter(|id| !self.repairs.has_failed(*id)).collect()
    }

    /// The end of the log up to which an import fitted at the last tick.
    pub fn import_limit(&self) -> Lsn {
        self.import_limit
    }

    /// The bytes that an import may still take.
    pub fn room_bytes(&self) -> u64 {
        self.room_bytes
    }

    /// Whether a replica must leave the received records unread. An awaited one still reads, because completions wait for it.
    pub fn stops_reading(&self) -> bool {
        self.stops_reading
    }

    /// Whether the node waits for a Seal: for a new segment, or for a snapshot with a new start.
    pub fn needs_seal(&self) -> bool {
        let is_repairing =
            self.log_repair.is_running() && !self.snapshots.is_running() && self.snapshots.retry_at.is_none();
        (is_repairing || self.snapshots.lacks_start) && !self.stops_reading
    }

    /// The start of the newest snapshot.
    pub fn newest_snapshot(&self) -> Option<Lsn> {
        self.snapshots.newest.map(|newest| newest.start)
    }

    /// The number of sealed files, including the dead ones that are not removed yet.
    pub fn files(&self, node: &Node) -> usize {
        node.catalog().listed().len() + self.removal.files()
    }

    /// The length of those files.
    pub fn file_bytes(&self, node: &Node) -> u64 {
        node.catalog().file_bytes() + self.removal.bytes
    }

    /// Whether a file is being compacted, or COMPACT has files left.
    pub fn is_compacting(&self) -> bool {
        self.compaction.has_work()
    }

    /// The damaged segments, snapshots and result files that are not replaced yet.
    pub fn damaged_files(&self) -> usize {
        self.log_repair.damaged_files() + self.repairs.files().len()
    }

    /// Whether a start or a replica could still need a damaged segment or snapshot.
    pub fn is_log_damaged(&self) -> bool {
        self.log_repair.is_log_damaged()
    }

    /// The damaged result files.
    pub fn damaged_results(&self) -> impl Iterator<Item = FileId> {
        self.repairs.files()
    }

    /// The damaged result files whose first repair has not ended.
    pub fn newly_damaged_results(&self) -> impl Iterator<Item = FileId> {
        self.repairs.files().filter(|id| !self.repairs.has_failed(*id))
    }
}
