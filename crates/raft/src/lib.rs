//! The register of a cluster, replicated by Raft on a thread of its own.
//!
//! `node` has the thread's loop. `forming`, `election` and `voters` hold the decisions, without I/O.
//!
//! A *voter* is a node that counts in Raft. The Raft *leader* appends changes; it need not be the primary. *Gossip* is the
//! report that each node sends to the other nodes outside Raft. It includes the newest committed state.
//!
//! Invariants:
//!
//! * A [`Topology`] holds only committed state.
//! * A vote or an entry is in both copies of the Raft file before another node learns of it.
//! * A node stores its place in a cluster before it becomes a voter. A voter without that record is refused.
//!
//! This crate deliberately knows nothing about records, and does not reveal the leader: an isolated leader cannot know
//! that it was replaced. The server's peer port checks the secret of an incoming link. The ids in a message protect against
//! mistakes, not against a peer that knows the secret.

#![forbid(unsafe_code)]

mod convert;
mod election;
mod file;
mod forming;
mod handle;
mod image;
mod inbound;
mod link;
mod log;
mod mailbox;
mod message;
mod network;
mod node;
mod peers;
mod report;
mod running;
mod runtime;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod voters;

use std::path::PathBuf;

use idem_cluster::register::{NodeStatus, Topology};
use idem_protocol::{ClusterId, NodeId};
use idem_transport::{Dialer, NodeAddress, PeerAuth};

pub use handle::{Consensus, read_identity};

/// The name of the Raft file in the data directory.
pub const FILE_NAME: &str = idem_protocol::names::RAFT_NAME;

/// The reason why the Raft file or thread is unusable.
#[derive(Debug, thiserror::Error)]
pub enum Error {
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
    /// The node's own address.
    pub address: NodeAddress,
    /// The node holds no data.
    pub is_witness: bool,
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
    /// The node's own address.
    pub address: NodeAddress,
    /// `cluster-nodes`. If it is empty, the stored list applies.
    pub nodes: Vec<NodeAddress>,
    /// The node holds no data.
    pub is_witness: bool,
    /// The log has client records, or an operator has made it. Such a node can found a cluster, but cannot join one.
    pub has_data: bool,
    /// The node may help to form a cluster in which no node has data.
    pub auto_init: bool,
    /// The node has lost its place in a cluster. It can join one, but must not help to form one.
    pub must_join: bool,
    /// The TLS settings and the table of addresses for the links to other nodes.
    pub dialer: Dialer,
    /// The proof of the cluster's secret.
    pub auth: PeerAuth,
    /// Ends the process after a failed sync or a fatal error of Raft.
    pub on_fatal: fn(&str) -> !,
}

/// A report from the Raft thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The register or the voters have changed. The register's version is at least 1.
    Topology(Topology),
    /// Another voter has reported its status. Its topology, if newer, was reported first.
    ///
    /// These events begin when a peer has reached this process at the node's address. A copy at another address gets none.
    Status(NodeId, NodeStatus),
    /// The process of another voter has ended: its link has closed, and its port refuses a connection or has a new process.
    Gone(NodeId),
    /// Another voter's register contradicts this node's register, as the text describes. The thread has left Raft.
    Conflict(String),
    /// The node cannot form or join the cluster with this configuration or data. The server must exit.
    Refused(String),
}

/// Receives the outcome of a change of the voters, on the Raft thread. An error says what to do next.
pub type Done = Box<dyn FnOnce(Result<(), String>) + Send>;
