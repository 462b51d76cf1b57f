//! The inputs of the state machine.

use std::time::Duration;

use idem_link::LinkEvent;
use idem_protocol::{Address, Epoch, Lsn, NodeId, UnixMs};

use super::control_change::ControlChange;
use super::pairing::SyncChange;
use crate::failover::{LogState, Timeouts};
use crate::register::{NodeStatus, Topology, VoterChange};

/// Identifies a link. A state machine never repeats an id, so it can ignore the late events of a closed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub(super) u64);

/// Everything that can happen to a node's role.
#[derive(Debug)]
pub enum Event {
    /// The log is open, and no command has run yet.
    Start,
    /// Time has passed, or the [`Inputs`] have changed.
    Tick,
    /// Raft has committed a register or a change of the voters.
    Topology(Topology),
    /// Another voter has reported its status.
    Status(NodeId, NodeStatus),
    /// The process of another voter has ended.
    Gone(NodeId),
    /// Another voter has a register that contradicts this node's register, as the text describes.
    Conflict(String),
    /// A replica or an observer has connected.
    Incoming {
        /// From [`RoleMachine::new_link`](super::RoleMachine::new_link).
        link: LinkId,
        /// The id in the hello of a link on the peer port. A link on a client port has none, so it never counts.
        peer: Option<NodeId>,
    },
    /// A link has a report.
    Link(LinkId, LinkEvent),
    /// REPLICAOF has stored this primary, or no primary.
    ReplicaOf(Option<Address>),
    /// `REPLICAOF NO ONE AT` has stored that this replica is the primary. It has the old primary's whole log.
    LosslessPromotion,
    /// The login for links has changed, so a failed link may work now.
    LoginChanged,
    /// An operator has changed the number of replicas that replies wait for.
    SyncReplicas(SyncChange),
    /// An operator has sent FAILOVER or NODES. [`Effect::Answer`](super::Effect::Answer) follows.
    Change {
        /// The operator's connection.
        client: u64,
        /// The request.
        change: Change,
    },
    /// The result of [`Effect::ChangeVoters`](super::Effect::ChangeVoters) with this number.
    VotersChanged(u64, Result<(), String>),
    /// The result of [`Effect::TryStore`](super::Effect::TryStore).
    Stored(ControlChange, Result<(), String>),
    /// The result of [`Effect::StoreCommitted`](super::Effect::StoreCommitted): the floor that is now on disk.
    FloorStored(Result<Lsn, String>),
    /// [`Effect::AppendEpochStart`](super::Effect::AppendEpochStart) has succeeded.
    EpochStarted,
    /// [`Effect::CommitCopy`](super::Effect::CommitCopy) has succeeded. The copy ends at this lsn.
    CopyCommitted(Lsn),
    /// The server is about to shut down. A cluster's primary begins a switchover, and a member asks for its removal.
    Leave,
    /// The run is ending. The role does not change any more, but the replicas still receive the last records.
    Stop,
    /// The log is about to close, so the links to the replicas must close too.
    CloseLinks,
}

/// A change of the cluster that an operator has requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Move the primary to this node, or to the most current member.
    Switchover(Option<NodeId>),
    /// Make this restarted member the primary, although no other member has shown that its log is complete.
    Force,
    /// Add or remove a voter.
    Voters(VoterChange),
}

/// The time and the state of the local node at an event.
#[derive(Clone, Copy, Debug, Default)]
pub struct Inputs {
    /// Monotonic time, from any fixed start.
    pub now: Duration,
    /// The server's clock, which deadlines refer to.
    pub time: UnixMs,
    /// The server's clock minus the wall clock.
    pub clock_offset_ms: i64,
    /// The positions of the log.
    pub log: LogState,
    /// The epoch of the log's last EpochStart.
    pub epoch: Epoch,
    /// The time of the last record.
    pub log_time: UnixMs,
    /// Replies may reveal the log up to here.
    pub barrier: Lsn,
    /// Received records that wait for log space.
    pub inbox_bytes: u64,
    /// The current options.
    pub timeouts: Timeouts,
    /// The option `sync-replicas` at the start. `None` is `auto`.
    pub sync_replicas: Option<u8>,
    /// `max-downtime-seconds`.
    pub max_downtime: Duration,
}
