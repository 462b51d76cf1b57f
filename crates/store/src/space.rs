//! Decides how full the disk is.

use idem_engine::Node;
use idem_protocol::results::FileBuilder;
use idem_wal::batch::SPARES_READY;

use crate::log::StoreLog;

/// A snapshot's bytes for one result file.
const LISTED_FILE_BYTES: u64 = 96;

/// How full the disk is. Each level also has the effects of the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// All work runs.
    #[default]
    Ample,
    /// Imports and compaction stop.
    Tight,
    /// The log cannot replace a used spare, and soon refuses BEGIN. Nothing is kept for copies or for snapshots' lists.
    NoSpare,
    /// The open span's files, the next snapshots and a merge would not fit, or a write of a file has failed. BEGIN gets `MISCONF`.
    Short,
}

/// The free bytes for an unprivileged process. Each directory can be a mount of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreeSpace {
    /// On the disk of the log.
    pub log: u64,
    /// On the fullest disk of the results, the index and the snapshots.
    pub files: u64,
}

/// The bytes that must stay free.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Needs {
    /// The log's spares.
    pub(crate) spares: u64,
    /// One snapshot.
    pub(crate) snapshot: u64,
    /// The rest of the files and their index, and a merge.
    pub(crate) files: u64,
}

impl Needs {
    /// `backlog_bytes` are the writes and merges that are under way.
    pub(crate) fn of(node: &Node, log: &StoreLog, backlog_bytes: u64) -> Needs {
        let (catalog, segment_bytes) = (node.catalog(), log.batch.segment_bytes_for(0));
        // An entry takes about as many bytes in a snapshot as in memory. An item takes some more in memory than it counts for.
        let entries = node
            .used_bytes()
            .saturating_sub(node.keyspace().resident_bytes() / 8 * 9);
        Needs {
            spares: (SPARES_READY as u64 * segment_bytes)
                .max(segment_bytes + log.batch.completion_spare_bytes()),
            snapshot: entries + catalog.listed().len() as u64 * LISTED_FILE_BYTES,
            // The index of the open span is smaller than its keys.
            files: backlog_bytes + 2 * catalog.drafts().map(FileBuilder::buffered_bytes).sum::<u64>(),
        }
    }

    /// The bytes that imports and compaction may take. A cancelled import still needs log and snapshots to free its space.
    pub(crate) fn room_bytes(self, free: FreeSpace) -> u64 {
        let margin = 2 * (self.spares + 2 * self.snapshot + self.files);
        free.files
            .saturating_sub(margin)
            .min(free.log.saturating_sub(2 * self.spares))
    }
}
