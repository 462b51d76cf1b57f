//! What the parts need from the running servers of a set-up.

use std::net::TcpStream;
use std::path::Path;

use crate::operation::{Operation, Step};

/// A request and its only correct reply, as they are on the wire.
pub(crate) struct Exchange {
    pub(crate) request: Vec<u8>,
    pub(crate) reply: Vec<u8>,
}

/// Dropping a deployment stops its servers and removes their directories.
pub(crate) trait Deployment: Sync {
    /// A connection to the primary that is ready for the first exchange.
    fn connect(&self) -> TcpStream;

    fn exchange(&self, step: Step, operation: &Operation) -> Exchange;

    /// The primary's main process.
    fn pid(&self) -> u32;

    /// The primary's data directory.
    fn directory(&self) -> &Path;

    /// Runs once a second under sustained load. Returns a reason if the load must stop.
    fn watch(&self) -> Option<String> {
        None
    }

    /// Runs after a measurement, and panics unless the primary is the same and its replicas are synchronous. A cluster may
    /// have removed a replica by its own rules, and returns a sentence about that.
    fn check_replicas(&self) -> Option<String> {
        None
    }

    /// Sentences on the settings and the stored data, after the sustained load.
    fn describe(&self) -> String;
}
