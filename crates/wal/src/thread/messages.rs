//! The messages between the core loop and the wal thread.

use idem_protocol::Lsn;

use crate::batch::Group;

/// A request from the core loop. Jobs run in order.
#[derive(Debug)]
pub enum Job {
    /// Write the group, and sync it unless another group follows.
    Group(Group),
    /// Append a proof frame and sync it.
    WriteProof,
    /// Sync, proof frame, sync, clean mark; the last job.
    ShutDown,
}

/// A report to the core loop.
#[derive(Debug)]
pub enum WalEvent {
    /// A group was written, or the log was synced.
    Progress {
        /// The end lsn of the data passed to the kernel.
        written: Lsn,
        /// The end lsn of the durable data.
        synced: Lsn,
        /// The group's buffer, for reuse. `None` if the event reports only positions.
        buffer: Option<Vec<u8>>,
        /// The duration of the sync in microseconds, if there was one.
        sync_usec: Option<u64>,
        /// The number of records in the group; 0 if the event reports only positions.
        records: u32,
    },
    /// A proof frame is on disk.
    ProofWritten {
        /// The end lsn of the durable data.
        synced: Lsn,
    },
    /// A write failed and is being retried.
    WriteFailed {
        /// The error message.
        reason: String,
    },
    /// The retried write succeeded.
    Resumed,
    /// The result of [`Job::ShutDown`], and the last event. `Ok` means that the clean mark is durable.
    Closed(Result<(), String>),
}
