//! Keeps the layouts of other histories out of a deployment. Nothing here does I/O.
//!
//! After a restore to an earlier time, a later backup or a leftover shard knows of moves that never took place. Their
//! versions would win each merge. The shard that loses slots refuses such a layout, but any other shard accepts it and
//! spreads it. idemctl must therefore check before its first change.
//!
//! Each answer in `roster` must be newer than `layout`. Otherwise a running move would look like another history.

use idem_protocol::shard::{Layout, Ownership, ShardId, SlotSet, Standing};

use super::Roster;

/// The slots whose assignment in `layout` no answering shard knows.
fn unheard(roster: &Roster, layout: &Layout) -> SlotSet {
    let mut tables = roster.answering().flat_map(|state| &state.record);
    let Some(first) = tables.next() else {
        return SlotSet::default();
    };
    tables.fold(layout.slots.newer_than(&first.layout.slots), |slots, record| {
        slots.within(&layout.slots.newer_than(&record.layout.slots))
    })
}

/// Fails if `layout` takes a slot from a shard that serves it.
fn check_owners(roster: &Roster, layout: &Layout) -> Result<(), String> {
    for state in roster.answering() {
        let Some(record) = &state.record else { continue };
        let lost = record
            .owned
            .within(&layout.slots.newer_than(&record.layout.slots));
        if !lost.is_empty() {
            return Err(format!("{} has never given away the slots {lost}", state.dialed));
        }
    }
    Ok(())
}

/// Fails if a shard that is not active brings a claim to slots. An open move can end with one.
pub(crate) fn check_outsider(roster: &Roster, record: &Ownership) -> Result<(), String> {
    let has_claim = record.open.is_some() || !record.layout.slots.slots_of(record.shard).is_empty();
    if has_claim && roster.layout.standing(record.shard) != Some(Standing::Active) {
        return Err(format!(
            "the shard {} has slots or an open move, but is not active here",
            record.shard
        ));
    }
    Ok(())
}

/// Checks a shard that is to be added. Its layout may be ahead only by a hand-over that the source confirms.
pub(crate) fn check_addition(roster: &Roster, record: &Ownership) -> Result<(), String> {
    let new = record.shard;
    let layout = &record.layout;
    check_owners(roster, layout)?;
    check_outsider(roster, record)?;
    let is_stranger = |id: &ShardId| *id != new && roster.layout.standing(*id).is_none();
    if let Some(id) = layout.shards.keys().copied().find(is_stranger) {
        return Err(format!("no other shard knows the shard {id}"));
    }
    let given = roster.answering().filter_map(|state| state.open_move());
    let given = given.filter(|open| open.partner == new);
    let unconfirmed = given.fold(unheard(roster, layout), |slots, open| slots.without(&open.slots));
    if unconfirmed.is_empty() {
        return Ok(());
    }
    Err(format!(
        "no answering shard knows of its move of the slots {unconfirmed}"
    ))
}

/// Checks a `layout` that includes the backups and names the successors. It may be ahead only by slots for the `news`.
pub(crate) fn check_adoption(roster: &Roster, news: &[ShardId], layout: &Layout) -> Result<(), String> {
    check_owners(roster, layout)?;
    let is_adopted = |owner| news.contains(&layout.last_successor(owner));
    let ownerless = unheard(roster, layout).without(&layout.slots.select(|slot| is_adopted(slot.owner)));
    if ownerless.is_empty() {
        return Ok(());
    }
    Err(format!("no living shard has taken the slots {ownerless}"))
}
