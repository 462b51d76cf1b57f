//! One operation: its workers, its resolvers, the provider that counts its effects, and the checks of its replies.

use idem_protocol::idem::{IdemRecord, IdemState, Origin};
use idem_protocol::resp::value::Value;

use super::merge::Copied;
use super::reached::Reached;
use super::safeguard::Safeguard;
use super::shard::Shards;
use crate::rng::Rng;
use crate::sim::invariants::{Violation, require};

pub(super) const TTL_MS: u64 = 5000;
pub(super) const HOLD_MS: u64 = 400;
/// The highest age at which the retention causes no doubt.
const SURE_AGE_MS: u64 = TTL_MS / 10 * 9;
/// A caller understates the age by this much at most.
const AGE_ERROR_MS: u64 = 20;

/// The way in which a worker handles one delivery.
#[derive(Clone, Copy, Debug)]
pub(super) enum Behaviour {
    /// The worker or its resolver acts at once.
    Reliable,
    /// The worker or its resolver acts in later events, if at all.
    Slow { age_error_ms: u64 },
    /// The reply is lost, and the worker gives its token back later.
    LosesReply,
}

pub(super) struct Operation {
    pub(super) key: String,
    created_at: u64,
    attempts: u64,
    effects: u64,
    /// The workers that have the grant and have not acted, with the ends of their holds.
    running: Vec<(String, u64)>,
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
}

#[derive(Clone, Debug)]
enum Ending {
    Complete(String),
    Abort(String),
}

impl Operation {
    pub(super) fn new(key: String, shards: &Shards) -> Operation {
        Operation {
            key,
            created_at: shards.now,
            attempts: 0,
            effects: 0,
            running: Vec::new(),
            in_flight: Vec::new(),
            copies: Vec::new(),
            has_merged_attempt: false,
            kept_by: None,
            is_granted: false,
            was_in_doubt: false,
        }
    }

    pub(super) fn note_loss(&mut self, shards: &Shards, shard: usize) {
        self.kept_by.take_if(|_| shards.owner_of(&self.key) == shard);
    }

    pub(super) fn delete(&mut self, shards: &mut Shards) {
        shards.delete(&self.key);
        self.kept_by = None;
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
        self.running.retain(|(_, until)| shards.now < *until);
        match rng.below(10) {
            0..3 if !self.running.is_empty() => {
                let (owner, _) = self.running.swap_remove(rng.index(self.running.len()));
                let ending = match rng.chance(60) {
                    true => self.take_effect(owner, shards)?,
                    false => Ending::Abort(owner),
                };
                // Otherwise the worker dies.
                self.in_flight
                    .extend(rng.chance(70).then_some((ending, shards.now)));
            }
            3..6 if !self.in_flight.is_empty() => {
                let range = rng.pick(&[1, usize::MAX]).min(self.in_flight.len());
                self.send_in_flight(self.in_flight.len() - 1 - rng.index(range), shards)?;
            }
            _ => {
                let slow = Behaviour::Slow {
                    age_error_ms: rng.below(AGE_ERROR_MS),
                };
                self.deliver(
                    shards,
                    rng.pick(&[slow, slow, slow, Behaviour::LosesReply]),
                    reached,
                )?;
            }
        }
        Ok(())
    }

    /// The queue delivers the operation to a new worker. Returns true if that worker knows the result.
    pub(super) fn deliver(
        &mut self,
        shards: &mut Shards,
        behaviour: Behaviour,
        reached: &mut Reached,
    ) -> Result<bool, Violation> {
        self.attempts += 1;
        let owner = format!("worker-{}", self.attempts);
        let reply = self.begin(&owner, shards, behaviour, reached)?;
        let ending = match (reply[0].as_str(), behaviour) {
            (_, Behaviour::LosesReply) => {
                if shards.lacks(Safeguard::RenameForgottenOwner) {
                    self.in_flight
                        .push((Ending::Abort(format!("{owner}-forgotten")), shards.now));
                }
                Ending::Abort(owner)
            }
            ("completed", _) => return Ok(true),
            ("pending", _) => return Ok(false),
            ("acquired", Behaviour::Reliable) => self.take_effect(owner, shards)?,
            ("acquired", _) => {
                self.running.push((owner, shards.now + HOLD_MS));
                return Ok(false);
            }
            // The resolver asks the provider.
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

    fn begin(
        &mut self,
        owner: &str,
        shards: &mut Shards,
        behaviour: Behaviour,
        reached: &mut Reached,
    ) -> Result<Vec<String>, Violation> {
        self.check_kept(shards)?;
        let (key, true_age_ms) = (self.key.clone(), shards.now - self.created_at);
        let mut age_ms = match behaviour {
            Behaviour::Slow { age_error_ms } => true_age_ms.saturating_sub(age_error_ms),
            Behaviour::Reliable | Behaviour::LosesReply => true_age_ms,
        };
        if shards.lacks(Safeguard::DoubtOldOperations) {
            age_ms = age_ms.min(SURE_AGE_MS);
        }
        undo_before_begin(&key, shards);
        let doubts = shards.doubts(&key);
        let line = format!("IDEM {key} BEGIN f {owner} {TTL_MS} HOLD {HOLD_MS} KEEP AGE {age_ms} FENCE");
        let Value::Array(words) = shards.call(&key, &line) else {
            unreachable!("BEGIN replies with an array")
        };
        let reply = Vec::from_iter(words.iter().map(crate::nodes::text));
        let is_young = true_age_ms <= SURE_AGE_MS && self.created_at >= shards.last_loss_at + shards.drift_ms;
        if shards.doubts(&key) > doubts {
            (self.was_in_doubt, reached.doubts) = (true, reached.doubts + 1);
            require("no_needless_doubt", !is_young, format!("{key} is in doubt"))?;
            if shards.lacks(Safeguard::HoldForgotten) {
                shards.edit(&key, |record, now_ms| {
                    Some(IdemRecord {
                        state: record.state.with_hold_until(now_ms),
                        ..record
                    })
                });
            }
        } else if reply[0] == "acquired" {
            reached.lifted_doubts += u64::from(self.was_in_doubt);
            reached.grants_after_move += u64::from(is_young && shards.drift_ms > 0);
            self.note_grant(owner, reply[2].parse().expect("the age is a number"), shards)?;
        }
        Ok(reply)
    }

    fn note_grant(&mut self, owner: &str, age_ms: u64, shards: &mut Shards) -> Result<(), Violation> {
        let (key, true_age_ms) = (&self.key, shards.now - self.created_at);
        let age_ms_max = if self.has_merged_attempt {
            u64::MAX
        } else {
            true_age_ms
        };
        let ages_ms = true_age_ms.saturating_sub(AGE_ERROR_MS + shards.drift_ms)..=age_ms_max;
        let is_age_true = ages_ms.contains(&age_ms) || shards.lacks(Safeguard::DoubtOldOperations);
        require(
            "age_is_true",
            is_age_true,
            format!("{key} is {true_age_ms} ms old, not {age_ms}"),
        )?;
        require(
            "grant_follows_abort",
            !self.is_granted,
            format!("{key} was granted again"),
        )?;
        (self.is_granted, self.kept_by) = (true, Some(owner.to_owned()));
        if shards.lacks(Safeguard::KeepPending) {
            shards.call(key, &format!("PEXPIRE {key} {TTL_MS}"));
        }
        Ok(())
    }

    fn take_effect(&mut self, owner: String, shards: &mut Shards) -> Result<Ending, Violation> {
        self.effects += 1;
        shards.note(&format!("{} takes effect through {owner}", self.key));
        require(
            "one_effect",
            self.effects == 1,
            format!("{} has two effects", self.key),
        )?;
        Ok(Ending::Complete(owner))
    }

    fn send(&mut self, ending: &Ending, shards: &mut Shards) -> Result<(), Violation> {
        self.check_kept(shards)?;
        let key = &self.key;
        let line = match ending {
            Ending::Complete(owner) => format!("IDEM {key} COMPLETE f {owner} receipt"),
            Ending::Abort(owner) => format!("IDEM {key} ABORT f {owner}"),
        };
        if shards.call(key, &line) != Value::Int(1) {
            return Ok(());
        }
        self.kept_by = None;
        if let Ending::Abort(_) = ending {
            self.is_granted = false;
            if shards.lacks(Safeguard::Release) {
                shards.call(key, &format!("DEL {key}"));
            }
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

/// Changes a released record so that BEGIN treats it as an engine without the missing safeguard would.
fn undo_before_begin(key: &str, shards: &mut Shards) {
    if shards.lacks(Safeguard::LiftDoubt) {
        shards.edit(key, |record, _| {
            record.state.is_released().then_some(IdemRecord {
                fingerprint: b"other",
                ..record
            })
        });
    } else if shards.lacks(Safeguard::DistrustOldRelease) {
        shards.edit(key, |record, begun_ms| match record.state {
            IdemState::Released(origin) => Some(IdemRecord {
                state: IdemState::Released(Origin { begun_ms, ..origin }),
                ..record
            }),
            _ => None,
        });
    }
}
