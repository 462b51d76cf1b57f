//! One operation: its workers, its resolvers, and the provider that counts its effects.

mod begin;

use idem_protocol::resp::value::Value;

use super::merge::Copied;
use super::reached::Reached;
use super::repeat::{self, Repeatable};
use super::safeguard::Safeguard;
use super::shard::{HOLD_MS, Shards, TTL_MS};
use crate::rng::Rng;
use crate::sim::invariants::{Violation, require};

/// A caller understates the age by this much at most.
const AGE_ERROR_MS: u64 = 20;

/// The way in which a worker handles one delivery.
#[derive(Clone, Copy, Debug)]
pub(super) enum Behaviour {
    /// The worker or its resolver acts at once.
    Reliable,
    /// The worker or its resolver acts in later events, if at all.
    Slow { age_error_ms: u64 },
    /// The reply is lost, and the worker gives its token back later, unless it has sent REPEAT.
    LosesReply,
}

pub(super) struct Operation {
    pub(super) key: String,
    created_at: u64,
    /// The server must count the age from this time or earlier. Without AGE, it may start anew after an ABORT.
    aged_since: u64,
    repeatable: Option<Repeatable>,
    attempts: u64,
    effects: u64,
    /// The workers that have the grant and have not acted.
    running: Vec<Worker>,
    /// The COMPLETEs and ABORTs that were sent, with their times. Each can arrive late, and more than once.
    in_flight: Vec<(Ending, u64)>,
    /// The key's records in all copies so far.
    copies: Vec<Copied>,
    /// A merge from an earlier clock makes the operation look older.
    has_merged_attempt: bool,
    /// The owner of the kept record that the server must have.
    kept_by: Option<String>,
    /// No ABORT has succeeded since the last grant.
    is_granted: bool,
    was_in_doubt: bool,
    was_completed: bool,
    /// An injected loss has hit the key or its shard.
    has_met_loss: bool,
}

/// One BEGIN, and the work that it may allow.
struct Worker {
    owner: String,
    begun_at: u64,
    has_repeat: bool,
    /// The worker got its grant after `repeat_for`, although an earlier attempt was unresolved.
    is_overdue: bool,
}

impl Worker {
    fn new(owner: String, has_repeat: bool, shards: &Shards) -> Worker {
        Worker {
            owner,
            begun_at: shards.now,
            has_repeat,
            is_overdue: false,
        }
    }

    fn may_act(&self, shards: &Shards) -> bool {
        shards.now < self.begun_at + HOLD_MS
    }

    /// The ABORT of a worker that has had no effect. A takeover sends one only without the safeguard `rule`.
    fn abort(self, rule: Safeguard, shards: &Shards) -> Option<Ending> {
        match self.has_repeat {
            true => shards.lacks(rule).then_some(Ending::AbortTakeover(self.owner)),
            false => Some(Ending::Abort(self.owner)),
        }
    }
}

#[derive(Clone, Debug)]
enum Ending {
    Complete(String),
    Abort(String),
    /// Unlike other ABORTs, this one does not know that the operation has had no effect.
    AbortTakeover(String),
}

impl Operation {
    pub(super) fn new(key: String, shards: &Shards) -> Operation {
        Operation {
            key,
            created_at: shards.now,
            aged_since: shards.now,
            repeatable: None,
            attempts: 0,
            effects: 0,
            running: Vec::new(),
            in_flight: Vec::new(),
            copies: Vec::new(),
            has_merged_attempt: false,
            kept_by: None,
            is_granted: false,
            was_in_doubt: false,
            was_completed: false,
            has_met_loss: false,
        }
    }

    pub(super) fn make_repeatable(&mut self, rng: &mut Rng, shards: &Shards) {
        self.repeatable = Some(Repeatable::new(rng, shards));
    }

    fn has_age(&self) -> bool {
        self.repeatable
            .as_ref()
            .is_none_or(|repeatable| repeatable.has_age)
    }

    /// Without AGE, the promise ends when the record is lost or the result expires. The callers stop there.
    fn is_beyond_promise(&self, shards: &Shards) -> bool {
        let has_result = || shards.stored(&self.key).is_some_and(|stored| stored.is_result());
        !self.has_age() && (self.has_met_loss || (self.was_completed && !has_result()))
    }

    pub(super) fn note_loss(&mut self, shards: &Shards, shard: usize) {
        if shards.owner_of(&self.key) == shard {
            (self.kept_by, self.has_met_loss) = (None, true);
        }
    }

    pub(super) fn delete(&mut self, shards: &mut Shards) {
        shards.delete(&self.key);
        (self.kept_by, self.has_met_loss) = (None, true);
    }

    /// A backup or an old directory preserves the present record.
    pub(super) fn copy(&mut self, shards: &Shards) {
        self.copies.extend(Copied::take(&self.key, shards));
    }

    /// The operator merges the newest copy, or any other.
    pub(super) fn merge(
        &mut self,
        shards: &mut Shards,
        rng: &mut Rng,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        if self.copies.is_empty() {
            return Ok(());
        }
        let range = rng.pick(&[1, usize::MAX]).min(self.copies.len());
        self.merge_copy(self.copies.len() - 1 - rng.index(range), shards, reached)
    }

    /// The oldest copy has the index 0.
    pub(super) fn merge_copy(
        &mut self,
        index: usize,
        shards: &mut Shards,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        let copy = &self.copies[index];
        if copy.merge(&self.key, shards, reached)? {
            self.has_merged_attempt |= !copy.is_result();
            self.kept_by.take_if(|_| copy.is_result());
        }
        self.check_kept(shards)
    }

    /// The true time at which the hold of the key's record ends. A merge from a later clock prolongs a hold.
    pub(super) fn held_until(&self, shards: &Shards) -> u64 {
        let until_ms = shards
            .stored(&self.key)
            .and_then(|stored| stored.record().state.hold_until_ms());
        until_ms.unwrap_or(0).saturating_sub(shards.clock_ms(&self.key))
    }

    /// A settler stops after one retention. Only merges need that limit: a later ABORT could release a merged attempt
    /// whose successor's result has expired.
    pub(super) fn stop_old_settlers(&mut self, now: u64) {
        self.in_flight.retain(|(_, sent_at)| now < sent_at + TTL_MS);
    }

    /// The oldest COMPLETE or ABORT has the index 0.
    pub(super) fn send_in_flight(&mut self, index: usize, shards: &mut Shards) -> Result<(), Violation> {
        let (ending, _) = self.in_flight[index].clone();
        self.send(&ending, shards)
    }

    /// One random event of a worker or of the network.
    pub(super) fn step(
        &mut self,
        shards: &mut Shards,
        rng: &mut Rng,
        reached: &mut Reached,
    ) -> Result<(), Violation> {
        // No worker acts after its hold.
        self.running.retain(|worker| worker.may_act(shards));
        match rng.below(10) {
            0..3 if !self.running.is_empty() => {
                let worker = self.running.swap_remove(rng.index(self.running.len()));
                let ending = match rng.chance(60) {
                    true => Some(self.take_effect(worker, shards, reached)?),
                    false => worker.abort(Safeguard::KeepFailedTakeover, shards),
                };
                // Otherwise the worker dies.
                if rng.chance(70) {
                    self.in_flight.extend(ending.map(|ending| (ending, shards.now)));
                }
            }
            3..6 if !self.in_flight.is_empty() => {
                let range = rng.pick(&[1, usize::MAX]).min(self.in_flight.len());
                self.send_in_flight(self.in_flight.len() - 1 - rng.index(range), shards)?;
            }
            _ => {
                let slow = Behaviour::Slow {
                    age_error_ms: rng.below(AGE_ERROR_MS),
                };
                let behaviour = rng.pick(&[slow, slow, slow, Behaviour::LosesReply]);
                let due = self
                    .repeatable
                    .as_mut()
                    .and_then(|repeatable| repeatable.take_due(rng, shards));
                match due {
                    Some(owner) => {
                        self.attempt(Worker::new(owner, true, shards), shards, behaviour, reached)?
                    }
                    None => self.deliver(shards, behaviour, reached)?,
                };
            }
        }
        Ok(())
    }

    /// The queue delivers the operation to a new worker. Returns true if the operation needs no further delivery.
    pub(super) fn deliver(
        &mut self,
        shards: &mut Shards,
        behaviour: Behaviour,
        reached: &mut Reached,
    ) -> Result<bool, Violation> {
        self.attempts += 1;
        let mark = self
            .repeatable
            .as_ref()
            .map_or("", |repeatable| repeatable.mark_of(self.attempts));
        let worker = Worker::new(format!("{mark}worker-{}", self.attempts), false, shards);
        self.attempt(worker, shards, behaviour, reached)
    }

    fn attempt(
        &mut self,
        mut worker: Worker,
        shards: &mut Shards,
        behaviour: Behaviour,
        reached: &mut Reached,
    ) -> Result<bool, Violation> {
        if self.is_beyond_promise(shards) {
            return Ok(true);
        }
        let reply = self.begin(&mut worker, shards, behaviour, reached)?;
        let ending = match (reply[0].as_str(), behaviour) {
            (_, Behaviour::LosesReply) => {
                if shards.lacks(Safeguard::RenameForgottenOwner) {
                    self.in_flight
                        .push((Ending::Abort(format!("{}-forgotten", worker.owner)), shards.now));
                }
                let Some(abort) = worker.abort(Safeguard::KeepUnansweredTakeover, shards) else {
                    return Ok(false);
                };
                abort
            }
            ("completed", _) => return Ok(true),
            ("pending", _) => return Ok(false),
            ("acquired", Behaviour::Reliable) => self.take_effect(worker, shards, reached)?,
            ("acquired", _) => {
                self.running.push(worker);
                return Ok(false);
            }
            ("abandoned", _) if !worker.has_repeat && repeat::follows(&worker.owner, &reply[1], shards) => {
                if let Behaviour::Reliable = behaviour {
                    return self.attempt(
                        Worker::new(worker.owner, true, shards),
                        shards,
                        behaviour,
                        reached,
                    );
                }
                let repeatable = self.repeatable.as_mut().expect("the owner has the mark");
                repeatable.postpone(worker.owner, shards.now);
                return Ok(false);
            }
            // The resolver asks the provider, which remembers a charge even after it has forgotten the key.
            ("abandoned", _) if self.effects > 0 => Ending::Complete(reply[1].clone()),
            ("abandoned", _) => Ending::Abort(reply[1].clone()),
            _ => unreachable!("every BEGIN has the same fingerprint: {reply:?}"),
        };
        match behaviour {
            Behaviour::Reliable => self.send(&ending, shards)?,
            _ => self.in_flight.push((ending, shards.now)),
        }
        Ok(false)
    }

    fn take_effect(
        &mut self,
        worker: Worker,
        shards: &mut Shards,
        reached: &mut Reached,
    ) -> Result<Ending, Violation> {
        let (key, owner) = (&self.key, worker.owner);
        if self
            .repeatable
            .as_mut()
            .is_some_and(|repeatable| repeatable.deduplicates(&owner, shards))
        {
            reached.deduplicated += 1;
            shards.note(&format!("the provider replays {key} to {owner}"));
        } else {
            self.effects += 1;
            shards.note(&format!("{key} takes effect through {owner}"));
        }
        require("one_effect", self.effects == 1, format!("{key} has two effects"))?;
        require(
            "old_needs_resolver",
            !worker.is_overdue,
            format!("{key} has run unasked after repeat_for"),
        )?;
        Ok(Ending::Complete(owner))
    }

    fn send(&mut self, ending: &Ending, shards: &mut Shards) -> Result<(), Violation> {
        self.check_kept(shards)?;
        let key = &self.key;
        let line = match ending {
            Ending::Complete(owner) => format!("IDEM {key} COMPLETE f {owner} receipt"),
            Ending::Abort(owner) | Ending::AbortTakeover(owner) => format!("IDEM {key} ABORT f {owner}"),
        };
        if shards.call(key, &line) != Value::Int(1) {
            return Ok(());
        }
        self.kept_by = None;
        match ending {
            Ending::Complete(_) => self.was_completed = true,
            Ending::Abort(_) => {
                self.is_granted = false;
                if shards.lacks(Safeguard::Release) {
                    shards.call(key, &format!("DEL {key}"));
                }
            }
            Ending::AbortTakeover(_) => {}
        }
        Ok(())
    }

    fn check_kept(&self, shards: &mut Shards) -> Result<(), Violation> {
        let Some(owner) = &self.kept_by else {
            return Ok(());
        };
        let record = shards.call(&self.key, &format!("IDEM {} INSPECT", self.key));
        let is_kept = record.entry(b"owner").and_then(Value::as_bytes) == Some(owner.as_bytes());
        require(
            "kept_stays",
            is_kept,
            format!("{} has lost the record of {owner}", self.key),
        )
    }
}
