//! What the generator and the parts need from the running servers of a set-up.

use std::collections::BTreeSet;
use std::path::PathBuf;

use idem_transport::Stream;

use super::reply::Reply;
use crate::operation::{Operation, Step};

/// How the generator speaks to a system.
pub(crate) trait Protocol: Sync {
    /// A connection to a shard's primary that is ready for the first request.
    fn connect(&self, shard: usize) -> Stream;

    /// Appends a request to `out`, and returns its correct reply.
    fn request(&self, step: Step, operation: &Operation, out: &mut Vec<u8>) -> Reply;

    fn shards(&self) -> usize {
        1
    }

    fn shard_of(&self, _operation: &Operation) -> usize {
        0
    }
}

/// Dropping a deployment stops its servers and removes their directories.
pub(crate) trait Deployment: Protocol {
    /// The main process of each primary.
    fn pids(&self) -> Vec<u32>;

    /// The data directory of each primary.
    fn directories(&self) -> Vec<PathBuf>;

    /// Runs under load, so it must be cheap for the server.
    fn status(&self) -> Status;

    /// Whether the primary still has the record of an operation.
    fn has(&self, operation: &Operation) -> bool;

    /// Runs after a measurement, and panics unless the primary is the same and its replicas are synchronous. If a system has
    /// done without a replica by its own rules, the result is a sentence about that.
    fn check_replicas(&self) -> Option<String>;
}

/// What the primaries report about themselves.
#[derive(Default)]
pub(crate) struct Status {
    /// The stored records, including those that have expired and await their deletion.
    pub(crate) records: u64,
    /// The snapshots, AOF rewrites or checkpoints that have begun so far.
    pub(crate) snapshots: u64,
    /// PostgreSQL does not report this.
    pub(crate) is_snapshot_running: bool,
    /// The files of idemd's log.
    pub(crate) segments: BTreeSet<PathBuf>,
}
