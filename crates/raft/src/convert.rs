//! Converts between our types and openraft's, for `store` and `network`.
//!
//! openraft is built without its `serde` feature. Its types therefore cannot enter the file or a message, and an upgrade
//! cannot change their bytes.

use idem_cluster::register::Register;
use idem_protocol::NodeId;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::{EntryPayload, Snapshot, SnapshotMeta};

use crate::log::{Endpoint, Entry, LeaderId, LogId, Membership, Payload, StoredMembership, Vote};
use crate::message::{AppendReply, AppendRequest, VoteReply, VoteRequest};
use crate::runtime::Runtime;
use crate::state::State;

openraft::declare_raft_types!(
    pub(crate) Types: D = Register, R = (), NodeId = NodeId, Node = Endpoint, SnapshotData = State, AsyncRuntime = Runtime
);

pub(crate) type Raft = openraft::Raft<Types>;

/// Implements `From` in both directions for two structs with the same fields. Each field names its conversion.
macro_rules! convert_fields {
    ($ours:ty, $theirs:ty, { $($field:ident: $convert:path),* $(,)? }) => {
        impl From<$ours> for $theirs {
            fn from(value: $ours) -> Self {
                Self { $($field: $convert(value.$field)),* }
            }
        }

        impl From<$theirs> for $ours {
            fn from(value: $theirs) -> Self {
                Self { $($field: $convert(value.$field)),* }
            }
        }
    };
}

fn one<A: Into<B>, B>(value: A) -> B {
    value.into()
}

fn optional<A: Into<B>, B>(value: Option<A>) -> Option<B> {
    value.map(one)
}

fn each<A: Into<B>, B>(values: Vec<A>) -> Vec<B> {
    values.into_iter().map(one).collect()
}

convert_fields!(LeaderId, openraft::LeaderId<NodeId>, { term: one, node_id: one });
convert_fields!(Vote, openraft::Vote<NodeId>, { leader_id: one, committed: one });
convert_fields!(LogId, openraft::LogId<NodeId>, { leader_id: one, index: one });
convert_fields!(Entry, openraft::Entry<Types>, { log_id: one, payload: one });
convert_fields!(VoteRequest, openraft::raft::VoteRequest<NodeId>, { vote: one, last_log_id: optional });
convert_fields!(VoteReply, openraft::raft::VoteResponse<NodeId>, { vote: one, vote_granted: one, last_log_id: optional });
convert_fields!(AppendRequest, AppendEntriesRequest<Types>, {
    vote: one,
    prev_log_id: optional,
    entries: each,
    leader_commit: optional,
});

impl From<Payload> for EntryPayload<Types> {
    fn from(payload: Payload) -> Self {
        match payload {
            Payload::Blank => Self::Blank,
            Payload::Normal(register) => Self::Normal(register),
            Payload::Membership(membership) => Self::Membership(membership.into()),
        }
    }
}

impl From<EntryPayload<Types>> for Payload {
    fn from(payload: EntryPayload<Types>) -> Self {
        match payload {
            EntryPayload::Blank => Self::Blank,
            EntryPayload::Normal(register) => Self::Normal(register),
            EntryPayload::Membership(membership) => Self::Membership(Membership {
                configs: membership.get_joint_config().clone(),
                nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
            }),
        }
    }
}

impl From<Membership> for openraft::Membership<NodeId, Endpoint> {
    fn from(membership: Membership) -> Self {
        Self::new(membership.configs, membership.nodes)
    }
}

impl From<StoredMembership> for openraft::StoredMembership<NodeId, Endpoint> {
    fn from(stored: StoredMembership) -> Self {
        Self::new(optional(stored.log_id), stored.membership.into())
    }
}

impl From<State> for Snapshot<Types> {
    fn from(state: State) -> Self {
        Self {
            meta: SnapshotMeta {
                last_log_id: Some(state.applied.into()),
                last_membership: state.nodes.clone().into(),
                snapshot_id: state.applied.index.to_string(),
            },
            snapshot: Box::new(state),
        }
    }
}

impl From<AppendReply> for AppendEntriesResponse<NodeId> {
    fn from(reply: AppendReply) -> Self {
        match reply {
            AppendReply::Success => Self::Success,
            AppendReply::Conflict => Self::Conflict,
            AppendReply::HigherVote(vote) => Self::HigherVote(vote.into()),
        }
    }
}

pub(crate) fn append_reply(response: AppendEntriesResponse<NodeId>) -> Option<AppendReply> {
    match response {
        AppendEntriesResponse::Success => Some(AppendReply::Success),
        AppendEntriesResponse::Conflict => Some(AppendReply::Conflict),
        AppendEntriesResponse::HigherVote(vote) => Some(AppendReply::HigherVote(vote.into())),
        // Only a network that splits requests makes this reply. A follower never does.
        AppendEntriesResponse::PartialSuccess(_) => None,
    }
}
