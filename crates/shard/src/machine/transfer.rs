//! The state of a transfer on one of its two primaries.

use idem_protocol::shard::{MoveId, ShardId};

/// One primary's progress in a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Stage {
    /// The source waits for the commit of `Moving`. Until then, a new primary could give another move the same id.
    Opening,
    /// The source sends keys, and serves their slots.
    Sending,
    /// The source runs no command for the slots.
    Paused,
    /// The target waits for the source's `Moving` record, or removes leftovers.
    Offered,
    /// The target appends the keys that it receives.
    Receiving,
    /// The target has appended all keys.
    Complete,
}

/// The copying of one move's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Transfer {
    /// The other shard.
    pub partner: ShardId,
    /// The move.
    pub id: MoveId,
    /// This node's progress.
    pub stage: Stage,
}
