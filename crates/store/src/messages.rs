//! The inputs, the events and the effects of the state machine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use idem_engine::snapshot::SnapshotCursor;
use idem_protocol::results::{Answer, Counts, FileId, FileOp, Filters, ListedFile, Read};
use idem_protocol::{Lsn, UnixMs};
use idem_results::Fault;
use idem_wal::housekeeping::{Task, TaskEvent};
use idem_wal::results::BadCopies;
use idem_wal::scrub::DataFile;
use idem_wal::snapshot::FinishedSnapshot;

/// The options that the store follows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// `snapshot-wal-bytes`.
    pub snapshot_wal_bytes: u64,
    /// The limit for the items in the table. 0 means no limit.
    pub result_memory_bytes: u64,
    /// `wal-keep-bytes`.
    pub wal_keep_bytes: u64,
    /// `max-downtime-seconds`. Zero means no limit.
    pub max_downtime: Duration,
}

/// The node's state outside the engine and the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct Inputs {
    /// A monotonic time.
    pub now: Duration,
    /// The server's clock, or the log's time while no other node has confirmed that clock.
    pub time: UnixMs,
    /// The options.
    pub settings: Settings,
    /// A switchover or CLIENT PAUSE forbids new records, so that a replica can reach the end of the log.
    pub is_paused: bool,
    /// The run is ending, so no record is appended and no snapshot begins.
    pub is_stopping: bool,
    /// No failover can undo the local log below this lsn. It is the maximum outside a cluster.
    pub committed: Lsn,
    /// The primary's replies wait for this node: it is a member of a cluster, or a replica that `sync-replicas` counts.
    pub is_awaited: bool,
    /// The node is a replica with a link, so `time` is the time of its primary.
    pub has_primary: bool,
    /// Replicas follow this node.
    pub has_replicas: bool,
    /// Another node of the cluster reports [`Store::needs_seal`](crate::Store::needs_seal).
    pub peer_needs_seal: bool,
    /// The log is the empty one of a witness, or of a node before its first copy.
    pub is_log_unused: bool,
}

/// One step of the work on `results/` and `index/`. [`disk::perform`](crate::disk::perform) runs it.
#[derive(Debug, Default)]
pub struct Job {
    pub(crate) ops: Vec<FileOp>,
    pub(crate) may_maintain: bool,
    pub(crate) may_merge: bool,
    pub(crate) damaged_indexes: BTreeSet<u64>,
    pub(crate) begins_scrub: bool,
}

/// The outcome of a [`Job`].
#[derive(Debug)]
pub struct Report {
    pub(crate) filters: Arc<dyn Filters + Send + Sync>,
    pub(crate) written: Result<(), String>,
    pub(crate) index: IndexWork,
    pub(crate) is_index_urgent: bool,
    pub(crate) queued_bytes: u64,
    pub(crate) merge_bytes: u64,
    pub(crate) faults: Vec<Fault>,
}

/// The state of the index's upkeep after a [`Job`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum IndexWork {
    Done,
    MayRemain,
    Failed(String),
}

/// News for the state machine.
#[derive(Debug)]
pub enum Event {
    /// The answer to [`Effect::Work`]. The caller's later reads must use the index of this report.
    Worked(Report),
    /// An answer to [`Effect::Housekeep`].
    Housekeeping(TaskEvent),
    /// The answer to [`Effect::WriteSnapshot`].
    SnapshotWritten(Result<FinishedSnapshot, String>),
    /// The answer to [`Effect::Read`].
    Read(Answer),
    /// The answer to [`Effect::Repair`]: the counts of the intact file, or the reason why it is still damaged.
    Repaired(FileId, Result<Counts, String>, BadCopies),
    /// A read has failed.
    Fault(Fault),
    /// A scrub pass or a copy has found this damage.
    Damaged(DataFile, String),
    /// A scrub pass has begun, so the index is due too.
    Scrub,
    /// The wal thread cannot write, or can write again.
    LogFailing(bool),
    /// SAVE or BGSAVE. [`Effect::SnapshotEnded`] follows.
    Save,
    /// COMPACT.
    Compact,
}

/// Work for the caller. At most one job, one snapshot, one read and one repair run at a time.
#[derive(Debug)]
pub enum Effect {
    /// Run this job.
    Work(Job),
    /// Run this task after the earlier ones.
    Housekeep(Task),
    /// Write and sync a snapshot with this start, between commands.
    WriteSnapshot(Lsn, SnapshotCursor),
    /// The snapshot with this start is published, or a snapshot has failed.
    SnapshotEnded(Result<Lsn, String>),
    /// Read these blocks with all their values.
    Read(Read),
    /// Mark a file as damaged, and get it from another node unless it is intact again. Skip these copies.
    Repair(ListedFile, BadCopies),
    /// Run [`Task::Retain`] if a pin of a copy may have ended.
    CheckPins,
    /// Stop keeping files for copies.
    BreakPins,
    /// Run the commands again that got `Retry::Later`.
    ResumeClients,
    /// Log a step.
    Info(String),
    /// Log a failure that the store retries. It can repeat every second.
    Failure(String),
    /// Log the first finding of a damaged file.
    Damage(String),
}
