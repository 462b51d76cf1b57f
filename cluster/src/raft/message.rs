//! The JSON messages between nodes. The connecting node sends [`Call`]s. The accepting node sends [`Notice`]s.

use std::collections::BTreeMap;

use idem_protocol::Lsn;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse};
use openraft::{LeaderId, Vote};
use serde::{Deserialize, Serialize};

use super::state::{Endpoint, Group, Id, LogId, State, StoredRegister, Types};
use crate::register::NodeStatus;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// Keeps an idle link open.
    Ping,
    /// The reply repeats the number.
    Request(u64, Box<Envelope>),
}

/// A request and its intended receiver. Another node or another cluster may hold the address by now.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub group: Group,
    pub to: Id,
    pub request: Request,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Id>),
    Snapshot(Vote<Id>, State),
    /// The leader asks an empty node to enter the cluster with this committed state.
    Invite(State),
    /// The number counts the links that the request has crossed.
    Propose(StoredRegister, u8),
    Change(Change, u8),
}

/// An operator's change of the voters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Change {
    Add(String),
    Remove(Id),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Notice {
    Gossip(Box<Gossip>),
    /// `None` means that the request has no reply or was ignored.
    Reply(u64, Option<Reply>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    Append(AppendEntriesResponse<Id>),
    Vote(VoteResponse<Id>),
    Snapshot(Vote<Id>),
    /// The leader rejects a change of the voters, for this reason.
    Rejected(String),
}

/// A node's report about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gossip {
    pub id: Id,
    /// A random number for each process. It tells a node from a running copy of its directory.
    pub process: u64,
    pub endpoint: Endpoint,
    /// The nodes whose gossip this node receives from their addresses, each with its process.
    pub hears: BTreeMap<Id, u64>,
    pub phase: Phase,
    pub status: Option<Status>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    Forming(Forming),
    Formed(State, RaftStatus),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Forming {
    pub list: Vec<String>,
    pub log_cluster: Id,
    pub has_data: bool,
    pub must_join: bool,
    /// The plan in the node's file.
    pub plan: Option<State>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RaftStatus {
    pub vote: LeaderId<Id>,
    pub last_log: LogId,
    pub was_voter: bool,
    /// The node has every entry known to be committed, a working disk, and links to a majority.
    pub can_lead: bool,
    /// The number of links to a leader that can commit: 0 on that leader, 1 on its peers, otherwise `None`.
    pub leader_hops: Option<u8>,
    /// A write of the Raft file is in progress and has not stalled.
    pub is_writing: bool,
}

impl Gossip {
    /// The node's Raft status, if the node belongs to `group`.
    pub(super) fn raft_in(&self, group: Group) -> Option<RaftStatus> {
        match &self.phase {
            Phase::Formed(state, raft) if state.group == group => Some(*raft),
            _ => None,
        }
    }
}

/// The serializable form of a [`NodeStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    pub version: u64,
    pub is_primary: bool,
    is_healthy: bool,
    /// Older nodes do not send this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    lacks_space: bool,
    is_established: bool,
    log_epoch: u64,
    durable: u64,
}

impl From<NodeStatus> for Status {
    fn from(status: NodeStatus) -> Status {
        Status {
            version: status.version,
            is_primary: status.is_primary,
            is_healthy: status.is_healthy,
            lacks_space: status.lacks_space,
            is_established: status.has_caught_up,
            log_epoch: status.log_epoch,
            durable: status.durable.get(),
        }
    }
}

impl From<Status> for NodeStatus {
    fn from(status: Status) -> NodeStatus {
        NodeStatus {
            version: status.version,
            is_primary: status.is_primary,
            is_healthy: status.is_healthy,
            lacks_space: status.lacks_space,
            has_caught_up: status.is_established,
            log_epoch: status.log_epoch,
            durable: Lsn::new(status.durable),
        }
    }
}
