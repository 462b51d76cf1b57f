//! Votes, entries and memberships. The JSON form of these types is part of the file format and of the messages.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::state::{Endpoint, Id, StoredRegister};

/// A term and its candidate. Several candidates can share a term, so the order also compares the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LeaderId {
    #[serde(deserialize_with = "counter")]
    pub term: u64,
    pub node_id: Id,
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
    Normal(StoredRegister),
    Membership(Membership),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Membership {
    /// The voters. During a change, a second set holds the new voters.
    pub configs: Vec<BTreeSet<Id>>,
    /// The voters and the learners.
    pub nodes: BTreeMap<Id, Endpoint>,
}

impl Membership {
    pub(crate) fn of_voters(nodes: BTreeMap<Id, Endpoint>) -> Membership {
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

/// Accepts only numbers below 2^63, so that incrementing a peer's number cannot overflow.
pub(crate) fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    u64::try_from(i64::deserialize(deserializer)?).map_err(D::Error::custom)
}
