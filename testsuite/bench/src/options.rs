//! The options of a benchmark run.

use std::time::Duration;

use super::only::Filter;

/// The size and selection of the measurements.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// The number of rounds; at least one.
    pub rounds: usize,
    /// Pending records for memory, pauses, recovery, snapshots, full copies and moves. Results for the part `merge`.
    pub records: u64,
    /// Completed operations for the parts `capacity` and `abandoned`.
    pub operations: u64,
    /// The size of their results; at least 16.
    pub result_bytes: usize,
    /// The maximum duration of a phase.
    pub phase_time: Duration,
    /// The maximum number of operations in a phase.
    pub phase_operations: u64,
    /// How long the load runs without snapshots, and then at least how long with them.
    pub snapshot_time: Duration,
    /// Whether to wait for a server's background work before measuring it.
    pub wait_for_idle: bool,
    /// How often each outage occurs, whatever the number of rounds.
    pub fault_repetitions: usize,
    /// The part `outages` runs this many of the outages at most.
    pub outages: usize,
    /// The selected parts.
    pub only: Filter,
}
