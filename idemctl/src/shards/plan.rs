//! Plans the moves that make the shards even.

use std::cmp::Reverse;

use idem_protocol::shard::{Layout, ShardId, SlotSet, Standing};
use idem_protocol::slot::SLOT_COUNT;

/// Failures shrink the moves down to this many slots.
const RETRY_SLOTS_MIN: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Planned {
    pub(crate) source: ShardId,
    pub(crate) target: ShardId,
    pub(crate) slots: SlotSet,
}

impl Planned {
    /// The limit for the slots of later moves, after this one has failed. A smaller move loses less work, and has fewer
    /// writes to keep up with.
    pub(crate) fn slots_after_failure(&self) -> usize {
        self.slots.len().div_ceil(2).max(RETRY_SLOTS_MIN)
    }
}

/// The moves that empty the `drained` shards and divide the slots among the other active ones. No slot moves twice.
/// Returns `None` if no shard would remain.
///
/// Each result file mixes all slots, so even a small move reads nearly all files of its source. A move therefore takes as
/// many slots as `slots_max` allows.
pub(crate) fn rebalance(layout: &Layout, drained: &[ShardId], slots_max: usize) -> Option<Vec<Planned>> {
    let mut shards = Vec::from_iter(layout.current().map(|(id, entry)| {
        let stays = entry.standing == Standing::Active && !drained.contains(&id);
        (stays, id, layout.slots.slots_of(id))
    }));
    // The largest shards keep the remainder, which saves moves.
    shards.sort_by_key(|(stays, id, slots)| (!stays, Reverse(slots.len()), *id));
    let count = shards.iter().filter(|(stays, ..)| *stays).count();
    let all = usize::from(SLOT_COUNT);
    let (share, remainder) = (all.checked_div(count)?, all % count);
    let mut surplus = Vec::new();
    let mut wants = Vec::new();
    for (index, (stays, id, slots)) in shards.iter().enumerate() {
        let quota = if *stays {
            share + usize::from(index < remainder)
        } else {
            0
        };
        surplus.extend(slots.iter().skip(quota).map(|slot| (*id, slot)));
        wants.extend(std::iter::repeat_n(*id, quota.saturating_sub(slots.len())));
    }
    // A source compacts its files when its moves stop. This order keeps them together, although the plan is renewed after each.
    surplus.sort_unstable();
    // A source gives its highest slots first, so an interrupted plan leaves its range in one piece.
    let pairs = Vec::from_iter(surplus.into_iter().rev().zip(wants));
    let runs = pairs.chunk_by(|((a, _), to_a), ((b, _), to_b)| (a, to_a) == (b, to_b));
    let moves = runs.flat_map(|run| run.chunks(slots_max)).map(|chunk| Planned {
        source: chunk[0].0.0,
        target: chunk[0].1,
        slots: chunk.iter().map(|((_, slot), _)| *slot).collect(),
    });
    Some(moves.collect())
}

#[cfg(test)]
mod tests {
    use idem_protocol::ClusterId;
    use idem_protocol::shard::{Assignment, ShardEntry};

    use super::*;

    /// Plans again after each move, as the command does. Returns the number of moved slots.
    fn follow(layout: &mut Layout, drained: &[ShardId]) -> usize {
        let mut moved = 0;
        let mut sources = Vec::new();
        while let Some(next) = rebalance(layout, drained, 1024).unwrap().first() {
            assert!(next.slots.without(&layout.slots.slots_of(next.source)).is_empty());
            let owner = next.target;
            let version = layout.slots.version_of(&next.slots) + 1;
            layout.slots.assign(&next.slots, Assignment { owner, version });
            assert!(
                sources.last() == Some(&next.source) || !sources.contains(&next.source),
                "the moves of one source follow each other"
            );
            sources.push(next.source);
            moved += next.slots.len();
            assert!(moved <= SLOT_COUNT.into(), "the plan does not end");
        }
        moved
    }

    #[test]
    fn growing_and_draining_move_only_the_necessary_slots() {
        for (old, all) in (1..6).flat_map(|old| (old..8).map(move |all| (old, all))) {
            let ids = Vec::from_iter((0..all).map(|index| ClusterId([index; 16])));
            let (existing, added) = ids.split_at(old.into());
            let mut layout = Layout::new(existing.iter().map(|id| (*id, Vec::new())).collect());
            layout
                .shards
                .extend(added.iter().map(|id| (*id, ShardEntry::new(Vec::new()))));
            let count = |layout: &Layout, id: &ShardId| layout.slots.slots_of(*id).len();
            let is_even = |layout: &Layout, ids: &[ShardId]| {
                ids.iter()
                    .all(|a| ids.iter().all(|b| count(layout, a) <= count(layout, b) + 1))
            };

            let moved = follow(&mut layout, &[]);
            assert!(is_even(&layout, &ids), "{old} to {all}");
            assert_eq!(moved, added.iter().map(|id| count(&layout, id)).sum::<usize>());
            assert!(layout.slots.ranges().count() <= 40, "{old} to {all}");

            assert_eq!(follow(&mut layout, added), moved);
            assert!(is_even(&layout, existing) && added.iter().all(|id| count(&layout, id) == 0));
            assert_eq!(rebalance(&layout, &ids, 1024), None);
        }
    }
}
