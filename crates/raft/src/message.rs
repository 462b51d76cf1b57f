//! The JSON messages between nodes. The connecting node sends [`Call`]s. The accepting node sends [`Notice`]s.

use std::collections::BTreeMap;

use idem_cluster::register::{NodeStatus, Register, VoterChange};
use idem_protocol::{ClusterId, NodeId};
use idem_transport::NodeAddress;
use serde::{Deserialize, Serialize};

use crate::log::{Endpoint, Entry, LeaderId, LogId, Vote};
use crate::state::{Incarnation, State};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Keeps an idle link open.
    Ping,
    /// The reply repeats the number.
    Request(u64, Box<Envelope>),
}

/// A request and its intended receiver. Another node or another cluster may hold the address by now.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Envelope {
    #[serde(rename = "group")]
    pub incarnation: Incarnation,
    pub to: NodeId,
    pub request: Request,
}

impl Envelope {
    /// Whether a correct node could have sent the request. openraft and the store panic on the other requests.
    pub(crate) fn is_valid(&self) -> bool {
        let is_other_node = |vote: &Vote| vote.leader_id.node_id != self.to;
        let is_leader = |vote: &Vote| vote.committed && is_other_node(vote);
        match &self.request {
            Request::Append(append) => is_leader(&append.vote) && append.has_ordered_entries(),
            Request::Vote(request) => is_other_node(&request.vote),
            Request::Snapshot(vote, state) => is_leader(vote) && state.applied.leader_id <= vote.leader_id,
            Request::Invite(_) | Request::Propose(..) | Request::Change(..) => true,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Append(AppendRequest),
    Vote(VoteRequest),
    Snapshot(Vote, State),
    /// The leader asks an empty node to enter the cluster with this committed state.
    Invite(State),
    /// The number counts the links that the request has crossed.
    Propose(Register, u8),
    Change(VoterChange, u8),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    pub vote: Vote,
    /// The entry before the first one of `entries`.
    pub prev_log_id: Option<LogId>,
    pub entries: Vec<Entry>,
    pub leader_commit: Option<LogId>,
}

impl AppendRequest {
    /// The entries follow `prev_log_id` without a gap. Their leaders never go back, and none is newer than the sender.
    fn has_ordered_entries(&self) -> bool {
        let Some(mut last) = self.prev_log_id else {
            // Every log begins with a snapshot, so only a heartbeat has no previous entry.
            return self.entries.is_empty();
        };
        for Entry { log_id, .. } in &self.entries {
            if log_id.index != last.index + 1 || log_id.leader_id < last.leader_id {
                return false;
            }
            last = *log_id;
        }
        last.leader_id <= self.vote.leader_id
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub vote: Vote,
    pub last_log_id: Option<LogId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Notice {
    Gossip(Box<Gossip>),
    /// `None` means that the request has no reply or was ignored.
    Reply(u64, Option<Reply>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    Append(AppendReply),
    Vote(VoteReply),
    Snapshot(Vote),
    /// The leader rejects a change of the voters, for this reason.
    Rejected(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    Success,
    /// The follower lacks the entry `prev_log_id`.
    Conflict,
    HigherVote(Vote),
}

impl AppendReply {
    /// Whether a correct node could answer a request of this vote and `prev_log_id` so. openraft panics on other replies.
    pub(crate) fn is_valid(&self, vote: Vote, prev_log_id: Option<LogId>) -> bool {
        match self {
            AppendReply::Success => true,
            AppendReply::Conflict => prev_log_id.is_some(),
            AppendReply::HigherVote(higher) => *higher > vote,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteReply {
    pub vote: Vote,
    pub vote_granted: bool,
    pub last_log_id: Option<LogId>,
}

/// A node's report about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gossip {
    pub id: NodeId,
    /// A random number for each process. It tells a node from a running copy of its directory.
    pub process: u64,
    pub endpoint: Endpoint,
    /// The nodes whose gossip this node receives from their addresses, each with its process.
    pub hears: BTreeMap<NodeId, u64>,
    pub phase: Phase,
    pub status: Option<NodeStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    Forming(Forming),
    Formed(State, RaftStatus),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Forming {
    pub list: Vec<NodeAddress>,
    pub log_cluster: ClusterId,
    pub has_data: bool,
    pub must_join: bool,
    /// The plan in the node's file.
    pub plan: Option<State>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RaftStatus {
    pub vote: LeaderId,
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
    /// The node's Raft status, if the node belongs to `incarnation`.
    pub(crate) fn raft_in(&self, incarnation: Incarnation) -> Option<RaftStatus> {
        match &self.phase {
            Phase::Formed(state, raft) if state.incarnation == incarnation => Some(*raft),
            _ => None,
        }
    }
}

/// The fields of a status whose change the other nodes must learn at once.
pub(crate) fn urgent_part(status: NodeStatus) -> impl PartialEq {
    (
        status.version,
        status.is_primary,
        status.problem,
        status.is_log_final,
    )
}
