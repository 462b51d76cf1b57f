//! The register of a cluster, kept by Raft on a thread of its own.

#![forbid(unsafe_code)]

use std::net::TcpStream;
use std::path::{Path, PathBuf};

use idem_protocol::cluster::{NodeStatus, Register, Voter};
use idem_protocol::{ClusterId, NodeId};

/// The name of the Raft file in the data directory.
pub const FILE_NAME: &str = "raft";

/// The reason why the Raft file or thread is unusable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The crate was built without the `raft` feature.
    #[error("this idemd was built without the `cluster` feature")]
    Unsupported,
    /// The file may lack a vote or an entry that was synced.
    #[error("{0}")]
    Damaged(String),
    /// A system call failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
}

/// The identity in a Raft file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The node that the file belongs to.
    pub node: NodeId,
    /// The cluster, once the node has formed or joined one.
    pub cluster: Option<ClusterId>,
    /// The node's own `HOST:PORT`.
    pub address: String,
    /// The node holds no data.
    pub is_witness: bool,
}

/// Verifies the Raft file in `dir` without changing it. Returns `None` if it does not exist.
pub fn read_identity(_dir: &Path) -> Result<Option<Identity>, Error> {
    Ok(None)
}

/// The settings of the Raft thread. Once the node belongs to a cluster, the stored addresses and kind win.
#[derive(Clone, Debug)]
pub struct Config {
    /// The locked data directory.
    pub dir: PathBuf,
    /// The node id of the local log. A Raft file of another node is replaced.
    pub node: NodeId,
    /// The cluster id of the local log. It becomes the cluster's id if this node is the founder.
    pub log_cluster: ClusterId,
    /// The node's own `HOST:PORT`.
    pub address: String,
    /// `cluster-nodes`. If it is empty, the stored list applies.
    pub nodes: Vec<String>,
    /// The node holds no data.
    pub is_witness: bool,
    /// The log has client records. Such a node can found a cluster, but cannot join one.
    pub has_data: bool,
    /// The node has lost its place in a cluster. It can join one, but must not help to form an empty one.
    pub must_join: bool,
    /// Ends the process after a failed sync or a fatal error of Raft.
    pub on_fatal: fn(&str) -> !,
}

/// The committed state as this node knows it. It may be outdated, but it never goes back within a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The register.
    pub register: Register,
    /// The voters, sorted by address. A node that is joining or was removed is not among them.
    pub voters: Vec<Voter>,
}

/// A report from the Raft thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The register or the voters have changed. The register's version is at least 1.
    View(View),
    /// Another voter has reported its status. Its view, if newer, was reported first.
    Status(NodeId, NodeStatus),
    /// The node cannot form or join the cluster with this configuration or data. The server must exit.
    Refused(String),
}

/// Receives the outcome of a change of the voters, on the Raft thread. An error says what to do next.
pub type Done = Box<dyn FnOnce(Result<(), String>) + Send>;

/// The handle to the Raft thread. No method blocks. The thread ends when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Consensus;

impl Consensus {
    /// Opens or creates the Raft file and starts the thread. The file is durable when this returns.
    pub fn start(_config: Config) -> Result<Consensus, Error> {
        Err(Error::Unsupported)
    }

    /// Replaces the receiver of events. It first gets the current view or refusal, if there is one.
    pub fn subscribe(&self, _report: Box<dyn Fn(Event) + Send>) {}

    /// Takes a connection after `IDEMREPL 1` and its `+OK`. `input` begins with a whole hello of kind `Voter`.
    pub fn accept(&self, _stream: TcpStream, _input: Vec<u8>) {}

    /// Tries [`Register::compare_and_set`]. Only a later [`Event::View`] shows the outcome, so the caller repeats the call.
    pub fn propose(&self, _proposal: Register) {}

    /// Sets this node's status. The thread stops sending a status that was not set again within 300 ms.
    pub fn publish(&self, _status: NodeStatus) {}

    /// Makes the empty node at `address` a voter.
    pub fn add_voter(&self, _address: String, _done: Done) {}

    /// Removes a voter.
    pub fn remove_voter(&self, _node: NodeId, _done: Done) {}
}
