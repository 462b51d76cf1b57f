//! The steps of a move. Each follows from the shard's own record, its partner's record and the transfer.

use std::collections::BTreeMap;
use std::sync::Arc;

use idem_protocol::shard::{
    Assignment, Change, Move, MoveId, MoveStep, Ownership, ShardId, SlotSet, Standing,
};

use super::transfer::{Stage, Transfer};

type Heard = BTreeMap<ShardId, Arc<Ownership>>;

/// The step of `record` in the move `id` with `partner`.
pub(super) fn step_in(record: &Ownership, partner: ShardId, id: MoveId) -> Option<MoveStep> {
    let open = record.open.as_ref();
    open.filter(|open| open.partner == partner && open.id == id)
        .map(|open| open.step)
}

/// Changes `own` by the next step, if one is due. `own` includes the hints.
pub(super) fn take_step(
    own: &mut Ownership,
    heard: &Heard,
    transfer: Option<Transfer>,
    move_has_keys: bool,
) -> Option<Change> {
    // A replaced shard keeps its keys, because the operator may need operations that the backup lacks.
    if own.layout.successor(own.shard).is_some() {
        return None;
    }
    let Some(open) = own.open.clone() else {
        return begin_import(own, heard, transfer?);
    };
    let partner = heard
        .get(&open.partner)
        .filter(|partner| partner.layout.deployment == own.layout.deployment);
    let partner_step = partner.and_then(|partner| step_in(partner, own.shard, open.id));
    let stage = transfer.map(|transfer| transfer.stage);
    let is_partner_replaced = own.layout.successor(open.partner).is_some();
    let has_new_owner = own.layout.slots.version_of(&open.slots) > open.id.version;
    let is_old_copy = has_new_owner && !own.forgotten().within(&open.slots).is_empty();
    let is_partner_active = own.layout.standing(open.partner) == Some(Standing::Active);
    // A deposed primary can still announce a record from before the move.
    let is_cancelled = partner.is_some_and(|source| source.lsn >= open.id.lsn)
        && !matches!(partner_step, Some(MoveStep::Moving | MoveStep::Given));

    let owns_all_slots = open.slots.without(&own.owned).is_empty();
    let can_send = stage.is_some() && is_partner_active && owns_all_slots;
    let target_version = open.id.version.saturating_add(1);

    // The first arm that applies decides, so each reason to stop stands above the step that it prevents.
    let (step, change) = match open.step {
        MoveStep::Moving if !can_send => (None, Change::Cancelled),
        MoveStep::Moving if stage == Some(Stage::Paused) && partner_step == Some(MoveStep::Received) => {
            own.owned = own.owned.without(&open.slots);
            (Some(MoveStep::Given), Change::Given)
        }
        MoveStep::Given if has_new_owner => (Some(MoveStep::Cleaning), Change::Taken),
        MoveStep::Given if is_partner_replaced => {
            // The target's backup lacks these keys. The target may have taken the next version before it died.
            acquire(own, &open.slots, target_version.saturating_add(1));
            (None, Change::Reclaimed)
        }
        // The operator may need the keys.
        MoveStep::Importing | MoveStep::Received if is_old_copy => return None,
        MoveStep::Importing | MoveStep::Received if is_cancelled || is_partner_replaced || has_new_owner => {
            (Some(MoveStep::Cleaning), Change::Discarded)
        }
        MoveStep::Importing if stage == Some(Stage::Complete) => (Some(MoveStep::Received), Change::Received),
        MoveStep::Received if partner_step == Some(MoveStep::Given) => {
            acquire(own, &open.slots, target_version);
            (None, Change::Owned)
        }
        MoveStep::Cleaning if !move_has_keys => (None, Change::Done),
        _ => return None,
    };
    own.open = step.map(|step| Move { step, ..open });
    Some(change)
}

/// Accepts an offer once its source has announced the move.
fn begin_import(own: &mut Ownership, heard: &Heard, offer: Transfer) -> Option<Change> {
    let source = heard.get(&offer.partner)?;
    let slots = &source.open.as_ref()?.slots;
    let is_valid = step_in(source, own.shard, offer.id) == Some(MoveStep::Moving)
        && own.layout.standing(own.shard) == Some(Standing::Active)
        && source.layout.deployment == own.layout.deployment
        && own.layout.slots.version_of(slots) == offer.id.version
        && own.owned.within(slots).is_empty();
    if !is_valid {
        return None;
    }
    own.open = Some(Move {
        id: offer.id,
        step: MoveStep::Importing,
        partner: offer.partner,
        slots: slots.clone(),
    });
    Some(Change::Importing)
}

/// Makes the shard the owner of `slots`.
pub(super) fn acquire(own: &mut Ownership, slots: &SlotSet, version: u64) {
    own.layout.slots.assign(
        slots,
        Assignment {
            owner: own.shard,
            version,
        },
    );
    own.owned = own.owned.with(slots);
}
