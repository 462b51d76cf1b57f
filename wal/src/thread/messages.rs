//! The messages between the core loop and the wal thread.

use idem_protocol::Lsn;

use crate::batch::{Group, Seal};

/// When the log is synced (appendfsync).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Before every progress report.
    Always,
    /// At most 500 ms after a write.
    Everysec,
    /// When the kernel likes; at rotations, seals and the end all the same.
    No,
}

/// What the core loop asks for. Jobs are done in order.
#[derive(Debug)]
pub enum Job {
    /// Write this group, and sync it as the policy says.
    Group(Group),
    /// Write a seal after what was written, and sync it.
    Seal(Seal),
    /// Sync now.
    Sync,
    /// Sync as this policy says from here on; what is written and not synced is synced at once.
    Policy(Policy),
    /// Sync, seal, sync, clean mark; the last job.
    ShutDown,
}

/// What the wal thread reports.
#[derive(Debug)]
pub enum WalEvent {
    /// The log got further.
    Progress {
        /// The lsn that the kernel has.
        written: Lsn,
        /// The lsn that the disk has.
        synced: Lsn,
        /// The group's buffer, to be filled again; none when a sync alone is reported.
        buffer: Option<Vec<u8>>,
        /// How long the sync took, in microseconds, when there was one.
        sync_usec: Option<u64>,
        /// Records of the group, 0 for a sync alone.
        records: u32,
    },
    /// A seal is on disk.
    Sealed {
        /// The lsn that the disk has.
        synced: Lsn,
    },
    /// A write failed and is being repeated.
    Stalled {
        /// What the disk said.
        reason: String,
    },
    /// The write that had failed has succeeded.
    Resumed,
    /// The answer to [`Job::ShutDown`]: the clean mark is set, or why not. The last event.
    Closed(Result<(), String>),
}
