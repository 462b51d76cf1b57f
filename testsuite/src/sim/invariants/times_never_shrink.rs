//! A hold or a deadline lasts as long as a reply has promised, and an ended hold stays ended.
//!
//! The other checks accept any times in a pending record. [`in_log`] compares them exactly within one shard. [`Times`] uses
//! true time, so it also follows a key to a machine or a shard with another clock.

use std::collections::BTreeMap;

use super::at_most_one_acquired::CLOCK_ERROR_MS;
use super::revealed::Version;
use crate::sim::clients::{Action, Answer, Command, HOLD_MS, JOB_TTL_MS, Reply};

pub(super) fn in_log(versions: &[Version]) -> Result<(), String> {
    for [old, new] in versions.array_windows() {
        let is_extension =
            !old.is_removed && !new.is_removed && !new.is_imported && new.time_ms < old.deadline_ms;
        // `owner_and_deadline_preserved` has the rule for this step.
        let completes_kept = old.kept_ttl_ms.is_some() && new.is_completed;
        let has_ended = old.hold_until_ms.is_some_and(|until_ms| until_ms <= new.time_ms);
        if is_extension
            && !completes_kept
            && (new.deadline_ms < old.deadline_ms
                || new.hold_until_ms < old.hold_until_ms
                || (has_ended && new.hold_until_ms != old.hold_until_ms))
        {
            return Err(format!("{new:?} follows {old:?}"));
        }
    }
    Ok(())
}

/// The knowledge of all clients about one owner, in true time.
#[derive(Debug, Default)]
struct Attempt {
    held_until: u64,
    kept_until: u64,
    /// The arrival of the first `abandoned`.
    abandoned_at: Option<u64>,
    /// A client has sent ABORT.
    may_be_aborted: bool,
    /// A late copy of its BEGIN can make a second record with a new hold.
    has_claimed_again: bool,
}

#[derive(Default)]
pub(in crate::sim) struct Times {
    attempts: BTreeMap<String, Attempt>,
    /// The newest grant of each key: its owner and its arrival.
    holders: BTreeMap<String, (String, u64)>,
}

impl Times {
    pub(in crate::sim) fn note_sent(&mut self, command: &Command) {
        if let Some(attempt) = self.attempts.get_mut(&command.owner) {
            attempt.may_be_aborted |= matches!(command.action, Action::Release | Action::Resolve);
            attempt.has_claimed_again |= command.action == Action::ClaimAgain;
        }
    }

    pub(in crate::sim) fn check(&mut self, reply: &Reply, now: u64) -> Result<(), String> {
        let (command, sent_at) = (&reply.request.command, reply.request.sent_at);
        let broken = |owner: &str, attempt: &Attempt| {
            Err(format!(
                "{:?} for {command:?}, sent at {sent_at}, contradicts {owner}: {attempt:?}",
                reply.answer
            ))
        };
        match (&reply.answer, command.action) {
            (Answer::Granted { .. }, Action::Claim) => {
                let attempt = self.attempts.entry(command.owner.clone()).or_default();
                attempt.held_until = sent_at + HOLD_MS;
                attempt.kept_until = if command.is_kept {
                    u64::MAX
                } else {
                    sent_at + JOB_TTL_MS
                };
                if let Some((owner, granted_at)) = self
                    .holders
                    .insert(command.key.clone(), (command.owner.clone(), now))
                    && let earlier = &self.attempts[&owner]
                    && granted_at < sent_at
                    && !earlier.may_be_aborted
                    && now + CLOCK_ERROR_MS < earlier.kept_until
                {
                    return broken(&owner, earlier);
                }
            }
            (Answer::Extended, action) => {
                let attempt = self.attempts.entry(command.owner.clone()).or_default();
                if action == Action::Keep {
                    attempt.kept_until = attempt.kept_until.max(sent_at + JOB_TTL_MS);
                } else if attempt.abandoned_at.is_some_and(|at| at < sent_at) && !attempt.has_claimed_again {
                    return broken(&command.owner, attempt);
                } else {
                    attempt.held_until = attempt.held_until.max(sent_at + HOLD_MS);
                }
            }
            (Answer::Abandoned { owner }, _) => {
                let attempt = self.attempts.entry(owner.clone()).or_default();
                attempt.abandoned_at.get_or_insert(now);
                let is_same_record = !(attempt.has_claimed_again && attempt.may_be_aborted);
                if is_same_record && now + CLOCK_ERROR_MS < attempt.held_until {
                    return broken(owner, attempt);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
