//! No slot has two owners. When the moves have ended, each slot has one, and every node leads clients to it.
//!
//! The other checks notice a second owner only if two clients use one of its keys at the right time.

use idem_protocol::shard::{Ownership, SlotSet};
use idem_shard::Route;

use crate::sim::node::Process;
use crate::sim::wire::{PARTS, SHARDS, part};

/// Checks the newest revealed records.
pub(in crate::sim) fn check(records: [Option<&Ownership>; SHARDS]) -> Result<(), String> {
    match records {
        [Some(a), Some(b)] if !a.owned.within(&b.owned).is_empty() => {
            Err(format!("both shards own the slots {}", a.owned.within(&b.owned)))
        }
        _ => Ok(()),
    }
}

/// Whether no move is open, and each slot has an owner.
pub(in crate::sim) fn is_complete(records: [Option<&Ownership>; SHARDS]) -> bool {
    matches!(records, [Some(a), Some(b)] if a.open.is_none() && b.open.is_none() && a.owned.with(&b.owned) == SlotSet::all())
}

/// Whether the node has no foreign keys, and runs or redirects each slot correctly. `primaries` has each shard's primary.
pub(in crate::sim) fn is_settled(process: &Process, primaries: [&Process; SHARDS]) -> bool {
    let keyspace = process.engine.keyspace();
    let is_routed = |slot: u16| {
        let owns = |primary: &&Process| {
            primary
                .engine
                .keyspace()
                .ownership()
                .is_some_and(|own| own.owned.contains(slot))
        };
        primaries
            .into_iter()
            .find(owns)
            .is_some_and(|owner| match process.shard().route(slot, false) {
                Route::Run => std::ptr::eq(owner, process),
                Route::Moved(node) => {
                    node.id == owner.shard().hint().node && node.peer.shard == owner.shard().hint().shard
                }
                Route::Wait | Route::Down(_) => false,
            })
    };
    keyspace
        .ownership()
        .is_none_or(|own| keyspace.keys_in(&own.owned.complement()) == 0)
        && (0..PARTS)
            .filter_map(|index| part(index).iter().next())
            .all(is_routed)
}
