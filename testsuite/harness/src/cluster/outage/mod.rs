//! One fault on one node of a new cluster. The tests and the benchmark run the same trials.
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

impl Outage {
    /// Each outage with its name in tables, and the target for its longest gap in milliseconds.
    #[rustfmt::skip]
    pub const ALL: [(Outage, &str, u32); 20] = [
        (Outage::Switchover, "FAILOVER", 1000),
        (Outage::KilledPrimary, "kill -9 of the primary", 700),
        (Outage::PausedPrimary, "SIGSTOP of the primary", 2250),
        (Outage::IsolatedPrimary, "a primary that is cut off", 2250),
        (Outage::StoppedReplica, "SIGTERM of a replica", 500),
        (Outage::KilledReplica, "kill -9 of a replica", 500),
        (Outage::PausedReplica, "SIGSTOP of a replica", 1250),
        (Outage::BadBit(FileKind::Segment), "a bad bit in the primary's segment", 3000),
        (Outage::BadBit(FileKind::Snapshot), "a bad bit in the primary's snapshot", 3000),
        (Outage::BadBit(FileKind::Results), "a bad bit in the primary's result file", 3000),
        (Outage::BadBitBeforeFailover(FileKind::Segment), "a failover to a node with a bad segment", 3000),
        (Outage::BadBitBeforeFailover(FileKind::Snapshot), "a failover to a node with a bad snapshot", 3000),
        (Outage::BadBitBeforeFailover(FileKind::Results), "a failover to a node with a bad result file", 3000),
        (Outage::Disk(DiskFault::Full), "a full disk on the primary", 2000),
        (Outage::Disk(DiskFault::Frozen), "a frozen disk on the primary", 2000),
        (Outage::Disk(DiskFault::Failing), "EIO on the primary", 2000),
        (Outage::Names(NameFault::Failing), "kill -9 of the primary while lookups fail", 3000),
        (Outage::Names(NameFault::Slow), "kill -9 of the primary while lookups hang", 3000),
        (Outage::Names(NameFault::DeadAddress), "kill -9 of the primary with a dead first address", 3000),
        (Outage::TlsFlood, "kill -9 of the primary in a TLS flood", 3000),
    ];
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
