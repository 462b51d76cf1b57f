//! The threads that write and read result files. The engine's `Spiller` decides what they do.

mod readers;
mod writer;

use idem_engine::Node;
use idem_wal::batch::{COMPLETION_BYTES, SPARES_READY};

pub(crate) use self::readers::{READS_PER_TURN, Readers};
pub(crate) use self::writer::{SpillReport, SpillThread};

/// The free space that spilling must leave: the log's spares, and twice the next snapshot.
///
/// A snapshot item takes about as many bytes as its entry takes in memory.
pub(crate) fn reserve_bytes(node: &Node, segment_bytes: u64) -> u64 {
    (SPARES_READY as u64 * segment_bytes).max(segment_bytes + COMPLETION_BYTES) + 2 * node.used_bytes()
}
