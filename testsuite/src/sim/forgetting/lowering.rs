//! The end of each history: an outage in which operations wait, and an operator who then lowers the horizon.

use idem_protocol::horizon::HorizonCause;

use super::operation::{Behaviour, Operation};
use super::reached::Reached;
use super::shard::Shards;
use crate::sim::invariants::{Violation, require};

/// The lowered horizon is this long after the start of the outage. That exceeds the error of the ages.
const MARGIN_MS: u64 = 100;

/// Loses one operation, and lets another wait. The lowered horizon must free only the second.
///
/// The margin of `HORIZON DOWNSINCE` exceeds the simulated retention, so the operator sends `HORIZON SET`.
pub(super) fn outage(shards: &mut Shards, reached: &mut Reached) -> Result<(), Violation> {
    let mut lost = Operation::new("{outage}lost".to_owned(), shards);
    let shard = shards.owner_of(&lost.key);
    shards.back_up(shard);
    lost.deliver(shards, Behaviour::Reliable, reached)?;
    shards.now += MARGIN_MS;
    let mut waiting = Operation::new("{outage}waiting".to_owned(), shards);
    shards.now += MARGIN_MS;
    shards.lose_since_backup(shard, HorizonCause::Restore);
    lost.note_loss(shards, shard);
    lost.deliver(shards, Behaviour::Reliable, reached)?;
    waiting.deliver(shards, Behaviour::Reliable, reached)?;

    shards.call(&lost.key, &format!("HORIZON SET {MARGIN_MS}"));
    lost.deliver(shards, Behaviour::Reliable, reached)?;
    waiting.deliver(shards, Behaviour::Reliable, reached)?;
    let is_completed = waiting.deliver(shards, Behaviour::Reliable, reached)?;
    let detail = "the lowered horizon has not freed the waiting operation";
    require("no_needless_doubt", is_completed, detail.to_owned())
}
