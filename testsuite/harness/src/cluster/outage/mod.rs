//! One fault on one node of a new cluster. The tests limit the pause of these trials, and the benchmark reports it.
//!
//! A trial measures the longest time without a write. It then lifts the fault, waits until the cluster has healed by
//! itself, and checks every reply of the writers.

mod flood;
mod hosts;
mod trial;

use std::path::PathBuf;

pub use self::trial::Stage;
use crate::nodes::Node;
use crate::wait::{wait_for_scrub, wait_until};

/// The kind of file that gets a bad bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// The newest segment.
    Segment,
    /// The newest snapshot.
    Snapshot,
    /// A result file.
    Results,
}

/// A fault of the primary's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Another file takes all free space.
    Full,
    /// `fsfreeze` blocks every write.
    Frozen,
    /// The file system is shut down, so every call gets EIO.
    Failing,
}

/// A fault of the nodes' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameFault {
    /// Every lookup fails.
    Failing,
    /// No lookup returns.
    Slow,
    /// Each name begins with an address that drops packets.
    DeadAddress,
}

/// An event that interrupts writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// `FAILOVER`.
    Switchover,
    /// SIGTERM of the primary.
    StoppedPrimary,
    /// SIGKILL of the primary.
    KilledPrimary,
    /// SIGSTOP of the primary.
    PausedPrimary,
    /// No packet passes between the primary and the other nodes.
    IsolatedPrimary,
    /// SIGTERM of another member.
    StoppedReplica,
    /// SIGKILL of another member.
    KilledReplica,
    /// SIGSTOP of another member.
    PausedReplica,
    /// Scrubbing finds a bad bit on the primary.
    BadBit(FileKind),
    /// A member with an unnoticed bad bit becomes the primary.
    BadBitBeforeFailover(FileKind),
    /// The primary's disk has a fault.
    Disk(DiskFault),
    /// SIGKILL of the primary while the names have a fault.
    Names(NameFault),
    /// SIGKILL of the primary during a flood of TLS handshakes on all client ports.
    TlsFlood,
}

impl FileKind {
    /// Flips one bit of such a file on a running node, and returns the file's path.
    #[track_caller]
    pub fn damage(self, node: &Node) -> PathBuf {
        use idem_protocol::wal::{FRAME_HEADER_BYTES, SEGMENT_HEADER_BYTES};
        let (mut paths, offset) = match self {
            FileKind::Segment => (
                crate::files::segments(&node.data),
                SEGMENT_HEADER_BYTES + FRAME_HEADER_BYTES + 8,
            ),
            FileKind::Snapshot => {
                assert_eq!(node.ask("SAVE"), "OK");
                (crate::files::snapshots(&node.data), 100)
            }
            FileKind::Results => {
                wait_until("a result is on disk", || node.number("results_on_disk") > 0);
                (crate::files::result_files(&node.data), 30)
            }
        };
        let path = paths.pop().expect("the node has such a file");
        crate::files::flip(&path, offset as u64);
        path
    }

    /// Like [`Node::scrub_until_repaired`], for a node with writers. `damaged` is the result of [`FileKind::damage`].
    ///
    /// Writers make files obsolete: each dead result file causes two snapshots within a second. The node can thus remove
    /// the damaged file before scrubbing reaches it. The fault has then not happened, so this function damages another file.
    #[track_caller]
    pub fn scrub_under_load(self, node: &Node, mut damaged: PathBuf) {
        wait_for_scrub("the node has found a damaged file", || {
            node.try_ask("CONFIG SET scrub-interval-seconds 1");
            // A repair removes the file too, but only after it has counted the damage. The count is therefore read last.
            let is_gone = !damaged.exists();
            let Some(found) = node.try_info("damaged_files_found") else {
                return false;
            };
            if is_gone && found == "0" {
                println!("{} was removed before scrubbing reached it", damaged.display());
                damaged = self.damage(node);
            }
            found != "0"
        });
        node.scrub_until_repaired();
    }
}
