//! One fault on one node of a new cluster. The tests limit the pause of these trials, and the benchmark reports it.
//!
//! A trial measures the longest time without a write. It then lifts the fault, waits until the cluster has healed by
//! itself, and checks every reply of the writers.

mod flood;
mod hosts;
mod trial;

pub use self::trial::Stage;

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
    /// Flips one bit of such a file on a running node.
    #[track_caller]
    pub fn damage(self, node: &crate::nodes::Node) {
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
                crate::wait::wait_until("a result is on disk", || node.number("results_on_disk") > 0);
                (crate::files::result_files(&node.data), 30)
            }
        };
        crate::files::flip(&paths.pop().expect("the node has such a file"), offset as u64);
    }
}
