//! Decides which new shard replaces which dead one. Nothing here does I/O.

use idem_protocol::shard::{Layout, ShardId, SlotSet, Standing};

use super::state::ShardState;

/// A restored or empty shard, and the dead shard that the operator has named for it.
pub(crate) type Candidate<'a> = (&'a ShardState, Option<ShardId>);

/// One adoption that is not finished.
#[derive(Debug)]
pub(crate) struct Pair<'a> {
    pub(crate) new: &'a ShardState,
    pub(crate) dead: ShardId,
    /// The slots that the backup has never owned. It lacks even their older keys.
    pub(crate) missing: SlotSet,
}

/// The adoptions that remain, and `layout` with their successors.
pub(crate) fn plan<'a>(
    layout: &Layout,
    candidates: &[Candidate<'a>],
) -> Result<(Vec<Pair<'a>>, Layout), String> {
    let mut pairs = Vec::<Pair<'a>>::new();
    let mut next = layout.clone();
    for &(new, named) in candidates {
        let refusal = |problem: &str| format!("{} {problem}; nothing was changed", new.dialed);
        let Some(dead) = dead_shard(layout, new, named).map_err(|problem| refusal(&problem))? else {
            continue;
        };
        if pairs
            .iter()
            .any(|pair| pair.dead == dead || pair.new.shard == new.shard)
        {
            return Err(refusal("repeats a shard of an earlier argument"));
        }
        let entry = next.shards.entry(new.shard).or_insert_with(|| new.own_entry());
        entry.set_standing(Standing::Active);
        next.shards
            .entry(dead)
            .and_modify(|entry| entry.set_standing(Standing::Replaced(new.shard)));
        let slots = next
            .slots
            .select(|assignment| next.last_successor(assignment.owner) == new.shard);
        let backup = new
            .record
            .as_ref()
            .and_then(|record| Some(record.layout.slots.slots_of(record.restored_from?)));
        pairs.push(Pair {
            new,
            dead,
            missing: slots.without(&backup.unwrap_or_default()).without(&new.owned()),
        });
    }
    Ok((pairs, next))
}

/// The shard that `new` must replace, or `None` if an earlier run has finished that.
fn dead_shard(layout: &Layout, new: &ShardState, named: Option<ShardId>) -> Result<Option<ShardId>, String> {
    let restored_from = new.restored_from();
    let has_slots = !new.owned().is_empty();
    if layout.successor(new.shard).is_some() {
        return Err("is replaced itself".to_owned());
    }
    let mut owners = layout.slots.ranges().map(|(_, assignment)| assignment.owner);
    let unfinished = owners.find(|owner| *owner != new.shard && layout.last_successor(*owner) == new.shard);
    let Some(dead) = named.or(restored_from).or(unfinished) else {
        let is_successor = layout
            .shards
            .keys()
            .any(|id| layout.successor(*id) == Some(new.shard));
        return if has_slots || is_successor {
            Ok(None)
        } else {
            Err("is not restored; name the dead shard with --replaces".to_owned())
        };
    };
    let last = layout.last_successor(dead);
    if last != dead && last != new.shard {
        Err(format!(
            "is too late: {last} has replaced {dead}. If that shard is lost too, name it with --replaces"
        ))
    } else if has_slots {
        (last == new.shard)
            .then_some(unfinished)
            .ok_or("already owns slots".to_owned())
    } else if new.record.is_none() && new.foreign_keys > 0 {
        Err("has keys from before `idemctl shards create`, so it can only begin a new deployment".to_owned())
    } else if restored_from.is_some_and(|old| layout.last_successor(old) != last) {
        Err(format!("does not have the data of {dead} or of its predecessors"))
    } else {
        Ok(Some(dead))
    }
}

#[cfg(test)]
mod tests {
    use idem_protocol::ClusterId;
    use idem_protocol::shard::{Change, Layout, Ownership, ShardEntry, ShardId, Standing};

    use super::{ShardState, plan};

    fn id(byte: u8) -> ShardId {
        ClusterId([byte; 16])
    }

    /// The shards 1 and 2 have half of the slots each.
    fn layout() -> Layout {
        Layout::new(vec![(id(1), Vec::new()), (id(2), Vec::new())])
    }

    fn new(shard: u8, restored_from: Option<u8>) -> ShardState {
        let backup =
            |old| Ownership::new(id(old), Change::Created, layout()).restored(id(shard), Default::default());
        ShardState {
            shard: id(shard),
            entry: Some(ShardEntry::new(Vec::new())),
            record: restored_from.map(backup),
            ..ShardState::default()
        }
    }

    #[test]
    fn a_successor_that_dies_before_it_has_slots_can_be_replaced() {
        let (first, second, wrong) = (new(3, Some(1)), new(4, Some(1)), new(5, Some(2)));
        let (_, interrupted) = plan(&layout(), &[(&first, None)]).unwrap();
        assert_eq!(plan(&interrupted, &[(&first, None)]).unwrap().1, interrupted);
        assert!(
            plan(&interrupted, &[(&second, None)])
                .unwrap_err()
                .contains("too late")
        );
        assert!(
            plan(&interrupted, &[(&wrong, Some(id(3)))])
                .unwrap_err()
                .contains("does not have the data")
        );
        let (pairs, next) = plan(&interrupted, &[(&second, Some(id(3)))]).unwrap();
        assert!(pairs[0].missing.is_empty());
        assert_eq!(
            (next.standing(id(3)), next.last_successor(id(1))),
            (Some(Standing::Replaced(id(4))), id(4))
        );
        assert!(
            plan(&next, &[(&first, None)])
                .unwrap_err()
                .contains("replaced itself")
        );
    }

    #[test]
    fn arguments_that_do_not_fit_are_refused() {
        let (one, two, empty) = (new(3, Some(1)), new(4, Some(2)), new(5, None));
        for (candidates, problem) in [
            (
                vec![(&one, Some(id(2))), (&two, Some(id(1)))],
                "does not have the data",
            ),
            (vec![(&one, None), (&empty, Some(id(1)))], "repeats"),
            (vec![(&empty, Some(id(1))), (&empty, Some(id(2)))], "repeats"),
            (vec![(&empty, None)], "is not restored"),
        ] {
            assert!(
                plan(&layout(), &candidates).unwrap_err().contains(problem),
                "{problem}"
            );
        }
        let (pairs, _) = plan(&layout(), &[(&empty, Some(id(1)))]).unwrap();
        assert_eq!(pairs[0].missing.to_string(), "0-8191");
    }
}
