//! Votes, entries and memberships. The JSON form of these types is part of the file format and of the messages.

use std::collections::{BTreeMap, BTreeSet};

use idem_cluster::register::{Register, counter};
use idem_protocol::NodeId;
use idem_transport::{Address, NodeAddress};
use serde::{Deserialize, Serialize};

/// A term and its candidate. Several candidates can share a term, so the order also compares the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LeaderId {
    #[serde(deserialize_with = "counter")]
    pub term: u64,
    pub node_id: NodeId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Vote {
    pub leader_id: LeaderId,
    /// A majority has granted the vote.
    pub committed: bool,
}

/// The order of the fields is Raft's order of logs: the leader counts before the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogId {
    pub leader_id: LeaderId,
    #[serde(deserialize_with = "counter")]
    pub index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub log_id: LogId,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Payload {
    /// The first entry of a leader.
    Blank,
    /// A proposed register.
    Normal(Register),
    Membership(Membership),
}

/// The address and the kind of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    pub address: NodeAddress,
    pub is_witness: bool,
}

/// openraft requires a default for a voter without an endpoint. No membership of a correct node has such a voter.
impl Default for Endpoint {
    fn default() -> Endpoint {
        let client = Address {
            host: String::new(),
            port: 0,
        };
        Endpoint {
            address: NodeAddress { client, peer_port: 0 },
            is_witness: false,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    /// The voters. During a change, a second set holds the new voters.
    pub configs: Vec<BTreeSet<NodeId>>,
    /// The voters and the learners.
    pub nodes: BTreeMap<NodeId, Endpoint>,
}

impl Membership {
    pub(crate) fn of_voters(nodes: BTreeMap<NodeId, Endpoint>) -> Membership {
        Membership {
            configs: vec![nodes.keys().copied().collect()],
            nodes,
        }
    }
}

/// A membership and the entry that set it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembership {
    pub log_id: Option<LogId>,
    pub membership: Membership,
}
