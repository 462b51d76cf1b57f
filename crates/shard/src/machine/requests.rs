//! The operator's requests. idemctl can die at any moment, so a repeated request changes nothing or fails.

use std::fmt;

use idem_protocol::shard::{
    Change, Layout, Move, MoveId, MoveStep, Ownership, SHARDS_MAX, ShardId, SlotSet, Standing,
};

use self::Refusal::Invalid;
use super::steps::acquire;
use super::transfer::{Stage, Transfer};
use super::{Facts, Machine};

/// The version of a slot that has never moved.
const FIRST_VERSION: u64 = 1;

const HAS_KEYS: &str =
    "this shard has keys, so it must be the only shard of `idemctl shards create`; add the others afterwards";

/// One subcommand of SHARDS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Gives a new shard its slots in the layout of a new deployment.
    Create(Layout),
    /// Adds, removes or replaces shards. A new shard joins the deployment. No shard gets a slot.
    Merge(Layout),
    /// Gives the shard all slots of this replaced shard, and of its predecessors.
    Adopt(ShardId),
    /// Begins to move these slots to this shard.
    Move(ShardId, SlotSet),
}

/// The reason why a request has failed. It displays as the error reply. Only `ERR` tells idemctl to give up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The node is a replica.
    NotPrimary,
    /// A new move or an adoption needs an idle shard.
    Busy,
    /// The outcome is unknown.
    Uncommitted,
    /// The request does not fit the shard's state. The sentence is for the operator.
    Invalid(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::NotPrimary => out.write_str("READONLY This node is not the primary of its shard"),
            Refusal::Busy => out.write_str("BUSY This shard takes part in another move"),
            Refusal::Uncommitted => out.write_str(
                "UNCOMMITTED The shard has not committed the change in time; it may still take effect",
            ),
            Invalid(reason) => write!(out, "ERR {reason}"),
        }
    }
}

type Decided = Result<Option<Ownership>, Refusal>;

impl Machine {
    /// The record for a request, or `None` if the log already has its effect. The caller appends the record, or drops it,
    /// and then calls [`Machine::observe`].
    pub fn request(&mut self, request: &Request, facts: Facts<'_>) -> Decided {
        if !self.is_primary() {
            return Err(Refusal::NotPrimary);
        }
        let next = match (request, self.record.clone()) {
            (Request::Create(layout), None) => create(layout, facts),
            (Request::Create(layout), Some(record)) => check_repeated_create(layout, &record),
            (Request::Merge(layout), None) => join(layout, facts),
            (Request::Merge(layout), Some(record)) => self.merge(layout, &record, facts),
            (Request::Adopt(dead), Some(record)) => adopt(*dead, self.learn(&record, None), facts),
            (Request::Move(target, slots), Some(record)) => {
                self.begin_move(*target, slots, self.learn(&record, None), facts)
            }
            (_, None) => Err(Invalid("this shard belongs to no deployment".to_owned())),
        }?;
        let lsn = facts.appended;
        Ok(next.map(|next| Ownership { lsn, ..next }))
    }

    fn merge(&self, layout: &Layout, record: &Ownership, facts: Facts<'_>) -> Decided {
        if layout.deployment != record.layout.deployment {
            return Err(Invalid("this shard belongs to another deployment".to_owned()));
        }
        // idemctl asks the shards in the order of their ids, so the first one decides between two adoptions.
        for id in layout.shards.keys() {
            if let Some((known, given)) = record.layout.successor(*id).zip(layout.successor(*id))
                && known != given
            {
                return Err(Invalid(format!("the shard {known} has already replaced {id}")));
            }
        }
        let next = self.successor(record, Some(layout), facts);
        let Some(new) = &next else { return Ok(None) };
        check_size(&new.layout)?;
        let lost = self
            .learn(record, None)
            .owned
            .without(&self.learn(record, Some(layout)).owned);
        let partner = new
            .open
            .as_ref()
            .filter(|open| open.step != MoveStep::Cleaning)
            .map(|open| open.partner);
        for (id, entry) in &new.layout.shards {
            let is_busy = !new.layout.slots.slots_of(*id).is_empty()
                || partner.is_some_and(|partner| [partner, new.shard].contains(id));
            let is_being_removed =
                entry.standing == Standing::Removed && record.layout.standing(*id) == Some(Standing::Active);
            if is_being_removed && is_busy {
                return Err(Invalid(format!(
                    "the shard {id} owns slots or takes part in a move; drain it first"
                )));
            }
        }
        if layout.successor(new.shard).is_some() {
            return Err(Invalid("this shard answers, so it is not dead".to_owned()));
        } else if !lost.is_empty() {
            return Err(Invalid(format!(
                "the layout is from another history: it takes the slots {lost} from this shard"
            )));
        }
        Ok(next)
    }

    fn begin_move(
        &mut self,
        target: ShardId,
        slots: &SlotSet,
        mut own: Ownership,
        facts: Facts<'_>,
    ) -> Decided {
        let foreign = slots.without(&own.owned);
        if own.open.is_some() || self.transfer.is_some() {
            return Err(Refusal::Busy);
        } else if !foreign.is_empty() {
            return Err(Invalid(format!("this shard does not own the slots {foreign}")));
        } else if target == own.shard || own.layout.standing(target) != Some(Standing::Active) {
            return Err(Invalid(format!(
                "{target} is not another active shard of this deployment"
            )));
        }
        let id = MoveId {
            version: own.layout.slots.version_of(slots),
            lsn: facts.appended,
        };
        self.transfer = Some(Transfer {
            partner: target,
            id,
            stage: Stage::Opening,
        });
        own.change = Change::Moving;
        own.open = Some(Move {
            id,
            step: MoveStep::Moving,
            partner: target,
            slots: slots.clone(),
        });
        Ok(Some(own))
    }
}

fn check_size(layout: &Layout) -> Result<(), Refusal> {
    let active = layout
        .shards
        .values()
        .filter(|entry| entry.standing == Standing::Active);
    if active.count() > SHARDS_MAX {
        return Err(Invalid(format!("a deployment has at most {SHARDS_MAX} shards")));
    }
    Ok(())
}

/// Checks that a shard without a record may enter `layout`.
fn check_new(layout: &Layout, facts: Facts<'_>) -> Result<(), Refusal> {
    check_size(layout)?;
    let problem = if layout.standing(facts.shard) != Some(Standing::Active) {
        "the layout does not list this shard"
    } else if facts.has_other_databases {
        "this shard has keys outside database 0; start it without the option shard, and flush those databases"
    } else {
        return Ok(());
    };
    Err(Invalid(problem.to_owned()))
}

/// A shard that does not get all slots would keep keys that no command can reach.
fn check_empty(facts: Facts<'_>) -> Result<(), Refusal> {
    if facts.has_keys {
        return Err(Invalid(HAS_KEYS.to_owned()));
    }
    Ok(())
}

fn create(layout: &Layout, facts: Facts<'_>) -> Decided {
    check_new(layout, facts)?;
    if layout.shards.len() > 1 {
        check_empty(facts)?;
    }
    if layout.slots.version_of(&SlotSet::all()) != FIRST_VERSION {
        return Err(Invalid("the layout is not that of a new deployment".to_owned()));
    }
    Ok(Some(Ownership {
        owned: layout.slots.slots_of(facts.shard),
        ..Ownership::new(facts.shard, Change::Created, layout.clone())
    }))
}

/// The deployment may have changed since, but a slot that has never moved must have the same owner.
fn check_repeated_create(layout: &Layout, record: &Ownership) -> Decided {
    let own = &record.layout;
    let is_same = own.deployment == layout.deployment
        && layout.shards.keys().all(|id| own.shards.contains_key(id))
        && own.slots.ranges().all(|(mut slots, assignment)| {
            assignment.version > FIRST_VERSION || slots.all(|slot| layout.slots.get(slot) == assignment)
        });
    match record.restored_from {
        Some(old) => Err(Invalid(format!(
            "this shard is restored from {old}; use `idemctl shards adopt`"
        ))),
        None if is_same => Ok(None),
        None => Err(Invalid(
            "this shard already belongs to a deployment that was created from other shards".to_owned(),
        )),
    }
}

fn join(layout: &Layout, facts: Facts<'_>) -> Decided {
    check_new(layout, facts)?;
    check_empty(facts)?;
    if !layout.slots.slots_of(facts.shard).is_empty() {
        return Err(Invalid(
            "the layout gives this shard slots; repeat `idemctl shards create`".to_owned(),
        ));
    }
    Ok(Some(Ownership::new(facts.shard, Change::Learned, layout.clone())))
}

/// The operator has first told every living shard that `dead` is replaced, and then merged their layouts into this one.
/// No living shard can therefore have or get one of these slots.
fn adopt(dead: ShardId, mut own: Ownership, facts: Facts<'_>) -> Decided {
    let is_inherited = |shard| shard != own.shard && own.layout.last_successor(shard) == own.shard;
    let slots = own
        .layout
        .slots
        .select(|assignment| is_inherited(assignment.owner));
    if !is_inherited(dead) || own.layout.standing(own.shard) != Some(Standing::Active) {
        return Err(Invalid(format!(
            "this shard is not the active successor of {dead}"
        )));
    } else if let Some(old) = own.restored_from.filter(|old| !is_inherited(*old)) {
        return Err(Invalid(format!(
            "this shard has the data of {old}, not of {dead}"
        )));
    } else if !own.forgotten().is_empty() {
        // The cleanup would remove their keys.
        return Err(Invalid(format!(
            "this shard has once taken the slots {}, but its log is missing that record; restore it as a lost shard",
            own.forgotten()
        )));
    } else if slots.is_empty() && own.restored_from.is_none() {
        return Ok(None);
    } else if own.open.is_some() {
        return Err(Refusal::Busy);
    }
    let version = own.layout.slots.version_of(&slots);
    acquire(&mut own, &slots, version.saturating_add(1));
    // The backup can have keys of slots that have moved since.
    own.open = Some(Move {
        id: MoveId {
            version,
            lsn: facts.appended,
        },
        step: MoveStep::Cleaning,
        partner: dead,
        slots: own.owned.complement(),
    });
    own.change = Change::Adopted;
    own.restored_from = None;
    Ok(Some(own))
}
