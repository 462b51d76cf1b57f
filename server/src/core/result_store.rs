//! The state of the work on result files.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use idem_engine::Node;
use idem_engine::results::Load;
use idem_protocol::Lsn;
use idem_protocol::results::FileId;

use crate::results::SpillThread;

/// The interval between two attempts to remove the files that a pin or an error has kept.
pub(super) const RETRY_REMOVAL_EVERY: Duration = Duration::from_secs(10);

/// The search for stragglers takes at most a tenth of the command thread, however often the timer fires.
const SEARCH_EVERY: Duration = Duration::from_millis(10);

/// The result files of an open log.
pub(super) struct ResultStore {
    pub(super) writer: SpillThread,
    /// A task is reading stragglers.
    pub(super) is_relocating: bool,
    search_at: Instant,
    pub(super) sweep_at: Instant,
    pub(super) retry_removal_at: Instant,
    /// Spilling pauses until then, because a write has failed.
    pub(super) retry_at: Option<Instant>,
    /// While free space is short: the expected size of the next snapshot.
    pub(super) shortage: Option<u64>,
    /// No snapshot fits. Stragglers then stay, because only snapshots can release a file that they have left.
    pub(super) lacks_snapshot_room: bool,
    /// Housekeeping has not answered the last request for a removal.
    pub(super) is_removing: bool,
    /// The unused files that the last removal has left to the snapshots.
    pub(super) held_bytes: u64,
    /// The files to discard once the log is synced and committed up to this lsn.
    pub(super) dead: Option<(Lsn, BTreeSet<FileId>)>,
}

impl ResultStore {
    pub(super) fn new(writer: SpillThread) -> ResultStore {
        ResultStore {
            writer,
            is_relocating: false,
            search_at: Instant::now(),
            sweep_at: Instant::now(),
            retry_removal_at: Instant::now() + RETRY_REMOVAL_EVERY,
            retry_at: None,
            shortage: None,
            lacks_snapshot_room: false,
            is_removing: false,
            held_bytes: 0,
            dead: None,
        }
    }

    /// Advances the search for stragglers. The caller starts a task that reads them.
    pub(super) fn next_stragglers(&mut self, node: &mut Node) -> Vec<Load> {
        let now = Instant::now();
        if self.is_relocating || self.lacks_snapshot_room || now < self.search_at {
            return Vec::new();
        }
        let (spiller, keyspace) = node.spilling();
        let stragglers = spiller.next_stragglers(keyspace);
        (self.search_at, self.is_relocating) = (now + SEARCH_EVERY, !stragglers.is_empty());
        stragglers
    }

    /// The bytes of the files that only snapshots hold. It is zero while a removal may change that.
    pub(super) fn held_bytes(&self) -> u64 {
        if self.is_removing { 0 } else { self.held_bytes }
    }
}
