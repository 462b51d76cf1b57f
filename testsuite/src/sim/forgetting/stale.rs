//! The end of each history with merges: the worst order for a stale attempt, which random events rarely reach.

use super::operation::{Behaviour, Operation};
use super::reached::Reached;
use super::shard::{HOLD_MS, Shards};
use crate::sim::invariants::Violation;

/// Merges an aborted attempt from a later clock, after a flush has removed the result of its successor.
pub(super) fn attempt(shards: &mut Shards, reached: &mut Reached) -> Result<(), Violation> {
    const KEY: &str = "stale";
    const ABORTED: usize = 0;
    const RESULT: usize = 1;
    shards.move_key(KEY, 1);
    let mut operation = Operation::new(KEY.to_owned(), shards);
    operation.deliver(shards, Behaviour::LosesReply, reached)?;
    operation.copy(shards);
    operation.send_in_flight(0, shards)?;
    operation.deliver(shards, Behaviour::Reliable, reached)?;
    operation.copy(shards);

    shards.move_key(KEY, 0);
    shards.now += HOLD_MS;
    shards.flush(0);
    operation.note_loss(shards, 0);
    operation.deliver(shards, Behaviour::Reliable, reached)?;

    // The repeated ABORT releases the merged attempt. That must not lift the doubt.
    operation.merge_copy(ABORTED, shards, reached)?;
    operation.send_in_flight(0, shards)?;
    operation.deliver(shards, Behaviour::Reliable, reached)?;

    operation.merge_copy(ABORTED, shards, reached)?;
    operation.merge_copy(RESULT, shards, reached)
}
