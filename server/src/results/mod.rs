//! The threads that write and read result files. The engine's `Spiller` decides what they do.

pub(crate) mod peers;
mod readers;
mod room;
mod writer;

use idem_engine::Node;
use idem_wal::batch::{COMPLETION_BYTES, SPARES_READY};
use idem_wal::storage::{Dir, DiskStorage};

pub(crate) use self::readers::{READS_PER_TURN, read};
pub(crate) use self::room::Room;
pub(crate) use self::writer::{SpillReport, SpillThread};

/// The free space that spilling must leave: the log's spares, and twice the next snapshot.
///
/// A snapshot item takes about as many bytes as its entry takes in memory. The records above the limit count once,
/// because they go into a result file instead. Otherwise a node with a large backlog could never begin to spill.
pub(crate) fn reserve_bytes(node: &Node, segment_bytes: u64) -> u64 {
    spare_bytes(segment_bytes)
        + (2 * node.used_bytes()).saturating_sub(node.spiller().excess_bytes(node.keyspace()))
}

fn spare_bytes(segment_bytes: u64) -> u64 {
    (SPARES_READY as u64 * segment_bytes).max(segment_bytes + COMPLETION_BYTES)
}

/// Whether the disk of the results or of the snapshots has less than `bytes` free. The log can be on another disk.
pub(crate) fn has_less_space(storage: &DiskStorage, bytes: u64) -> bool {
    let is_short = |dir| storage.available_bytes_in(dir).is_ok_and(|free| free < bytes);
    is_short(Dir::Results) || is_short(Dir::Snap)
}
