//! The API of a build without the `raft` feature. No [`Consensus`] can exist, so its methods never run.

#![expect(missing_docs, reason = "the build with the feature documents these items")]

use std::path::Path;

use idem_protocol::NodeId;
use idem_transport::Stream;

use crate::register::{NodeStatus, Register};
use crate::{Config, Done, Error, Event, FILE_NAME, Identity};

pub fn read_identity(dir: &Path) -> Result<Option<Identity>, Error> {
    // A cluster node that ran as a single server could acquire keys a second time.
    if dir.join(FILE_NAME).try_exists()? {
        Err(Error::Unsupported)
    } else {
        Ok(None)
    }
}

#[derive(Clone, Debug)]
pub struct Consensus(());

impl Consensus {
    pub fn start(_: Config) -> Result<Consensus, Error> {
        Err(Error::Unsupported)
    }
    pub fn subscribe(&self, _: Box<dyn Fn(Event) + Send>) {}
    pub fn accept(&self, _: Stream, _: Vec<u8>) {}
    pub fn close_links(&self) {}
    pub fn propose(&self, _: Register) {}
    pub fn publish(&self, _: NodeStatus) {}
    pub fn add_voter(&self, _: String, _: Done) {}
    pub fn remove_voter(&self, _: NodeId, _: Done) {}
}
