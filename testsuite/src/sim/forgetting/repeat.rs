//! What a repeatable operation adds: marked owners, REPEAT, and a provider that forgets its keys.

use idem_protocol::idem::keep::AGE_MS_MAX;
use idem_protocol::idem::{IdemRecord, IdemState};

use super::safeguard::Safeguard;
use super::shard::{HOLD_MS, Shards, TTL_MS};
use crate::rng::Rng;

/// A worker with this mark sends the provider a key.
const MARK: &str = "repeatable-";

/// The guides ask for two holds between `repeat_for` and the provider's limit.
const MARGIN_MS: u64 = 2 * HOLD_MS;

pub(super) struct Repeatable {
    pub(super) repeat_for_ms: u64,
    /// The callers know `created_at`. Otherwise only the record has the operation's age.
    pub(super) has_age: bool,
    /// Each bit gives one attempt to older code, which has no mark and charges without a key.
    old_attempts: u64,
    /// The owners that have got `abandoned` and have not sent REPEAT yet, with the times of those replies.
    due: Vec<(String, u64)>,
    /// The provider deduplicates before this time.
    key_known_until: u64,
}

impl Repeatable {
    pub(super) fn new(rng: &mut Rng, shards: &Shards) -> Repeatable {
        let has_age = rng.chance(50);
        // A forgotten record has the mark of the caller that found the doubt, and not that of the lost attempt.
        let may_have_old_code = !has_age || shards.lacks(Safeguard::ShipKeyFirst);
        Repeatable {
            // The second is the libraries' default: 23 hours, with a retention of 24.
            repeat_for_ms: rng.pick(&[3 * HOLD_MS, TTL_MS * 23 / 24, 2 * TTL_MS]),
            has_age,
            old_attempts: if may_have_old_code && rng.chance(30) {
                rng.next()
            } else {
                0
            },
            due: Vec::new(),
            key_known_until: 0,
        }
    }

    pub(super) fn mark_of(&self, attempt: u64) -> &'static str {
        let is_old = (self.old_attempts >> (attempt % 64)) & 1 == 1;
        if is_old { "" } else { MARK }
    }

    /// The caller `owner` sends its REPEAT in a later event, if at all.
    pub(super) fn postpone(&mut self, owner: String, now: u64) {
        self.due.push((owner, now));
    }

    /// The owner that sends its REPEAT now.
    pub(super) fn take_due(&mut self, rng: &mut Rng, shards: &Shards) -> Option<String> {
        // REPEAT names no owner. After a whole hold, it could meet a record of older code whose mark it has not seen.
        if self.old_attempts != 0 {
            self.due.retain(|(_, since)| shards.now < since + HOLD_MS);
        }
        (!self.due.is_empty() && rng.chance(70)).then(|| self.due.swap_remove(rng.index(self.due.len())).0)
    }

    /// The option that makes a BEGIN a takeover.
    pub(super) fn option(&self, shards: &Shards) -> String {
        match shards.lacks(Safeguard::RefuseOldRepeat) {
            true => format!(" REPEAT {AGE_MS_MAX}"),
            false => format!(" REPEAT {}", self.repeat_for_ms),
        }
    }

    /// The provider gets a request of `owner`. Returns true if it knows the key, and so does not charge.
    pub(super) fn deduplicates(&mut self, owner: &str, shards: &Shards) -> bool {
        if !owner.starts_with(MARK) {
            return false;
        }
        if shards.now < self.key_known_until {
            return true;
        }
        let margin_ms = match shards.lacks(Safeguard::LeaveMargin) {
            true => 0,
            false => MARGIN_MS,
        };
        self.key_known_until = shards.now + self.repeat_for_ms + margin_ms;
        false
    }
}

/// Whether the caller `owner` sends REPEAT after it has got `abandoned` with the owner `found`.
pub(super) fn follows(owner: &str, found: &str, shards: &Shards) -> bool {
    owner.starts_with(MARK) && (found.starts_with(MARK) || shards.lacks(Safeguard::RequireMark))
}

/// Ends the record's hold, for an engine whose REPEAT would not wait for that.
pub(super) fn undo_before_repeat(key: &str, shards: &mut Shards) {
    if shards.lacks(Safeguard::RepeatAfterHold) {
        shards.edit(key, |record, now_ms| {
            record.state.is_pending().then(|| IdemRecord {
                state: record.state.with_hold_until(now_ms),
                ..record
            })
        });
    }
}

/// Resets the creation time, as an engine would whose REPEAT did not pass it on.
pub(super) fn undo_after_takeover(key: &str, shards: &mut Shards) {
    if shards.lacks(Safeguard::InheritCreation) {
        shards.edit(key, |record, now_ms| {
            let mut kept = record.state.kept()?;
            kept.origin.created_ms = now_ms;
            Some(IdemRecord {
                state: IdemState::Kept(kept),
                ..record
            })
        });
    }
}
