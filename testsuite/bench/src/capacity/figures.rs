//! The workload and the measurements that both systems share.

use std::time::Duration;

pub(super) const CONNECTIONS: u64 = 50;

/// The replays read one operation in this many, so that they rarely meet a page twice.
pub(super) const SAMPLE_EVERY: u64 = 20;

/// The totals from the start of a fill to one of its stops.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fill {
    /// Completed operations.
    pub operations: u64,
    /// The operations per second among the measured operations.
    pub rate: f64,
    /// The bytes of the server's write calls. Sends to sockets do not count.
    pub written_bytes: u64,
    /// The bytes that the block device has received from the whole machine. `None` if the file system has no device.
    pub device_bytes: Option<u64>,
    /// The size of the data directory.
    pub disk_bytes: u64,
}

/// A stop of idemd's fill.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stop {
    /// The totals.
    pub fill: Fill,
    /// The bytes of all records in the log.
    pub log_bytes: u64,
    /// The growth of resident memory, minus `result-memory-bytes`.
    pub memory_bytes: u64,
    /// The longest latency of a command among the measured operations.
    pub pause: Duration,
    /// The slowest sync of the log among the measured operations.
    pub slowest_sync: Duration,
    /// The memory of the filters.
    pub index_bytes: u64,
}

/// One round of idemd.
#[derive(Clone, Debug)]
pub(crate) struct IdemdRound {
    /// The stops, smallest first.
    pub stops: Vec<Stop>,
    /// The rate after the fill, divided by that of a server with a hundredth of the records.
    pub decline: f64,
    /// The time from the start of the process until it is ready, after SIGKILL.
    pub start: Duration,
    /// The resident memory after that start.
    pub resident_bytes: u64,
    /// The highest resident memory during the fill.
    pub peak_bytes: u64,
    /// Replays per second of results that are in no cache.
    pub replay_rate: f64,
    /// The p99 latency of one other client's BEGINs: alone, beside replays from memory, and beside replays from disk.
    pub bystander_p99: [Duration; 3],
    /// The time until a new replica serves a full copy.
    pub copy: Duration,
}

/// One round of PostgreSQL.
#[derive(Clone, Debug)]
pub(crate) struct PostgresRound {
    /// The output of `postgres --version`.
    pub version: String,
    /// The whole fill.
    pub fill: Fill,
    /// Replays per second of results that are in no cache.
    pub replay_rate: f64,
}
