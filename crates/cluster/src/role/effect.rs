//! The outputs of the state machine.

use idem_link::follower::Follower;
use idem_link::{Fence, NodeList, Progress, SourceRole};
use idem_protocol::horizon::HorizonCause;
use idem_protocol::repl::{Hello, LinkKind};
use idem_protocol::{Address, ClusterId, Lsn, UnixMs};

use super::control_change::ControlChange;
use super::event::LinkId;
use crate::register::{NodeStatus, Register, VoterChange};

/// Work for the driver. It performs the effects in order, and runs no command in between.
#[derive(Debug)]
pub enum Effect {
    /// Update and sync the control file. End the process if that fails.
    Store(ControlChange),
    /// Update and sync the control file, then send [`Event::Stored`](super::Event::Stored).
    TryStore(ControlChange),
    /// Store this committed floor in the background, then send [`Event::FloorStored`](super::Event::FloorStored).
    /// Commands can run meanwhile.
    StoreCommitted(Lsn),
    /// Set the server's clock.
    SetClock(UnixMs),
    /// Append EpochStart and accept writes, then send [`Event::EpochStarted`](super::Event::EpochStarted). Do nothing
    /// if the log has no room; a later tick repeats the effect.
    AppendEpochStart {
        /// The epoch number. The driver adds a random nonce.
        number: u64,
        /// From now on, replies wait for [`Effect::ReleaseReplies`].
        awaits_members: bool,
        /// The log may lack acknowledged records for this reason, so the EpochStart sets the horizon.
        horizon_due: Option<HorizonCause>,
    },
    /// Reject writes. Replies no longer wait for other nodes.
    Demote,
    /// Whether the primary rejects all writes except completions, because a member or a counted replica lacks disk space.
    LimitWrites(bool),
    /// Make the finished copy of this link replace the log at the next start. Then send
    /// [`Event::CopyCommitted`](super::Event::CopyCommitted), or report that the link has ended.
    CommitCopy(LinkId),
    /// Close the log and load it again.
    Restart {
        /// Truncate the log at this lsn first.
        truncate_at: Option<Lsn>,
    },

    /// Open a link to a primary.
    Connect {
        /// The new link.
        link: LinkId,
        /// The primary.
        address: Address,
        /// The primaries and histories that the link accepts.
        terms: Terms,
    },
    /// Answer an incoming link.
    Serve {
        /// The link.
        link: LinkId,
        /// The part that this node plays on it.
        role: SourceRole,
        /// The voters and the cluster id for the hello, if the peer is an external replica or an observer.
        cluster: Option<(NodeList, ClusterId)>,
    },
    /// Let a link to a replica send up to this position, or let the link to the primary acknowledge it.
    /// A data node of a cluster may get any record, so the driver can send to it earlier.
    Advance(LinkId, Progress),
    /// Tell the primary on this link whether the local disk is nearly full.
    ReportSpace(LinkId, bool),
    /// Tell the replica on this link whether it counts.
    TellCounted(LinkId, bool),
    /// Close a link, and discard its waiting records or its copy. It must send no further ack.
    Close(LinkId),

    /// From now on, every reply about data waits for [`Effect::ReleaseReplies`], even if its records were released before.
    HoldReplies,
    /// Every member, or `sync-replicas` replicas, have synced the log up to this lsn. The maximum ends all waiting.
    ReleaseReplies(Lsn),
    /// The members have confirmed a new read index. Wake the clients that wait for one.
    ReadIndexConfirmed,
    /// A switchover has ended. Wake the paused clients.
    ResumeClients,
    /// Close each connection with a reply beyond this position, because the outcome of its command is unknown.
    DropWaitingClients(Progress),
    /// Close the connections of clients that would not look for another primary.
    DropStrandedClients {
        /// The change of this node.
        cause: Stranding,
        /// These clients still get an [`Effect::Answer`].
        except: Vec<u64>,
    },
    /// Tell the Sentinel subscribers.
    Announce(Announcement),
    /// Reply to [`Event::Change`](super::Event::Change).
    Answer {
        /// The operator's connection.
        client: u64,
        /// An error says what to do next.
        result: Result<(), String>,
    },

    /// Pass this proposal to Raft. It may get lost.
    Propose(Register),
    /// Report this status to the other voters.
    Publish(NodeStatus),
    /// Ask Raft for this change, then send [`Event::VotersChanged`](super::Event::VotersChanged) with the number.
    ChangeVoters(u64, VoterChange),

    /// Write a line to the server's log.
    Log(Level, String),
    /// Like [`Effect::Log`], but with a rate limit, because another node can cause the line at will.
    LogLink(Level, String),
}

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// The node is healthy.
    Info,
    /// An operator may have to act.
    Warn,
    /// An operator must act.
    Error,
}

/// A change of the living primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Announcement {
    /// This primary no longer works.
    Down(Address),
    /// It works again.
    Up(Address),
    /// Another node is the primary.
    Switched {
        /// The previous primary.
        old: Address,
        /// The present primary.
        new: Address,
    },
}

/// The conditions under which a replica follows a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Terms {
    /// A replica that REPLICAOF controls.
    Replica {
        /// The replica has met a primary that lacks some of its records, and has followed no primary since.
        is_ahead: bool,
    },
    /// A cluster node.
    ClusterNode {
        /// The only acceptable primary.
        fence: Fence,
        /// The port of that primary for the link.
        peer_port: u16,
        /// A diverged log is truncated instead of copied.
        can_truncate: bool,
        /// The primary must have the local log up to here.
        committed: Lsn,
    },
}

impl Terms {
    /// The follower for the log that `local` describes.
    pub fn follower(self, local: Hello) -> Follower {
        match self {
            Terms::Replica { is_ahead: false } => Follower::new(local),
            Terms::Replica { is_ahead: true } => Follower::new(Hello {
                kind: LinkKind::AheadReplica,
                ..local
            }),
            Terms::ClusterNode {
                fence,
                can_truncate,
                committed,
                ..
            } => Follower::in_cluster(local, fence, can_truncate, committed),
        }
    }
}

/// A change of this node that some client libraries notice only when their connection closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stranding {
    /// The node is no longer the primary.
    Replaced,
    /// The node is still the primary, but cannot commit.
    TimedOut,
    /// The node has begun or ceased to name itself as the living primary.
    ServingChanged,
}
