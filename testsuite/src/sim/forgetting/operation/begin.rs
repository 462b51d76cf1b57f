//! One BEGIN of an operation, and the checks of its reply.

use idem_protocol::idem::{IdemRecord, IdemState, Origin};
use idem_protocol::resp::value::Value;

use super::{AGE_ERROR_MS, Behaviour, HOLD_MS, Operation, TTL_MS, Worker};
use crate::sim::forgetting::shard::Shards;
use crate::sim::forgetting::{Reached, Safeguard, repeat};
use crate::sim::invariants::{Violation, require};

/// The highest age at which the retention causes no doubt.
const SURE_AGE_MS: u64 = TTL_MS / 10 * 9;

impl Operation {
    /// Sends the BEGIN of `worker`, and returns the words of its reply.
    pub(super) fn begin(
        &mut self,
        worker: &mut Worker,
        shards: &mut Shards,
        behaviour: Behaviour,
        reached: &mut Reached,
    ) -> Result<Vec<String>, Violation> {
        self.check_kept(shards)?;
        let (key, true_age_ms) = (self.key.clone(), shards.now - self.created_at);
        undo_before_begin(&key, shards);
        if worker.has_repeat {
            repeat::undo_before_repeat(&key, shards);
        }
        let doubts = shards.doubts(&key);
        let meets_attempt = worker.has_repeat
            && shards
                .stored(&key)
                .is_some_and(|stored| stored.record().state.is_pending());
        let line = self.begin_line(worker, shards, behaviour);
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
            if meets_attempt {
                self.note_takeover(shards, reached)?;
            }
            if meets_attempt || self.is_granted {
                worker.is_overdue = self.is_overdue(shards);
            } else if !self.has_age() {
                self.aged_since = shards.now;
            }
            self.check_age(shards)?;
            self.note_grant(worker, shards)?;
        } else if reply[0] == "abandoned" && meets_attempt {
            self.note_refusal(shards, reached)?;
        }
        Ok(reply)
    }

    fn begin_line(&self, worker: &Worker, shards: &Shards, behaviour: Behaviour) -> String {
        let true_age_ms = shards.now - self.created_at;
        let mut age_ms = match behaviour {
            Behaviour::Slow { age_error_ms } => true_age_ms.saturating_sub(age_error_ms),
            Behaviour::Reliable | Behaviour::LosesReply => true_age_ms,
        };
        if shards.lacks(Safeguard::DoubtOldOperations) {
            age_ms = age_ms.min(SURE_AGE_MS);
        }
        let age = match self.has_age() {
            true => format!(" AGE {age_ms}"),
            false => String::new(),
        };
        let repeat = match &self.repeatable {
            Some(repeatable) if worker.has_repeat => repeatable.option(shards),
            _ => String::new(),
        };
        let (key, owner) = (&self.key, &worker.owner);
        format!("IDEM {key} BEGIN f {owner} {TTL_MS} HOLD {HOLD_MS} KEEP{age}{repeat} FENCE")
    }

    /// The lowest age that the server may believe.
    fn age_ms_min(&self, shards: &Shards) -> u64 {
        (shards.now - self.aged_since).saturating_sub(AGE_ERROR_MS + shards.drift_ms)
    }

    /// The highest age that the server may believe.
    fn age_ms_max(&self, shards: &Shards) -> u64 {
        if self.has_merged_attempt {
            u64::MAX
        } else {
            shards.now - self.created_at
        }
    }

    fn is_overdue(&self, shards: &Shards) -> bool {
        self.repeatable
            .as_ref()
            .is_some_and(|repeatable| self.age_ms_min(shards) >= repeatable.repeat_for_ms)
    }

    fn check_age(&self, shards: &mut Shards) -> Result<(), Violation> {
        let record = shards.call(&self.key, &format!("IDEM {} INSPECT", self.key));
        let field = |name: &str| {
            let number = record.entry(name.as_bytes()).and_then(Value::as_int);
            number.expect("a kept record has this field").cast_unsigned()
        };
        let server_ms = field("deadline_ms") - field("ttl_ms");
        let age_ms = server_ms.saturating_sub(field("created_ms"));
        let ages_ms = self.age_ms_min(shards)..=self.age_ms_max(shards);
        let is_falsified =
            shards.lacks(Safeguard::DoubtOldOperations) || shards.lacks(Safeguard::InheritCreation);
        require(
            "age_is_true",
            ages_ms.contains(&age_ms) || is_falsified,
            format!("{} is {ages_ms:?} ms old, not {age_ms}", self.key),
        )
    }

    fn note_grant(&mut self, worker: &Worker, shards: &mut Shards) -> Result<(), Violation> {
        let key = &self.key;
        let aborts_takeovers =
            shards.lacks(Safeguard::KeepFailedTakeover) || shards.lacks(Safeguard::KeepUnansweredTakeover);
        require(
            "grant_follows_abort",
            !self.is_granted || worker.has_repeat || aborts_takeovers,
            format!("{key} was granted again"),
        )?;
        (self.is_granted, self.kept_by) = (true, Some(worker.owner.clone()));
        if shards.lacks(Safeguard::KeepPending) {
            shards.call(key, &format!("PEXPIRE {key} {TTL_MS}"));
        }
        Ok(())
    }

    fn note_takeover(&self, shards: &mut Shards, reached: &mut Reached) -> Result<(), Violation> {
        reached.takeovers += 1;
        reached.takeovers_without_age += u64::from(!self.has_age());
        reached.takeovers_after_doubt += u64::from(self.was_in_doubt);
        repeat::undo_after_takeover(&self.key, shards);
        // A loss can bring back an abandoned record whose successor still runs.
        let is_rival = |worker: &Worker| worker.may_act(shards);
        require(
            "one_at_a_time",
            self.effects > 0 || !self.running.iter().any(is_rival),
            format!("{} has two workers that could both find no charge", self.key),
        )
    }

    fn note_refusal(&self, shards: &Shards, reached: &mut Reached) -> Result<(), Violation> {
        reached.refused_repeats += 1;
        let repeatable = self.repeatable.as_ref().expect("the worker has sent REPEAT");
        require(
            "no_needless_refusal",
            self.age_ms_max(shards) >= repeatable.repeat_for_ms,
            format!("{} is young enough to be repeated", self.key),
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
