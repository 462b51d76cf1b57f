//! An operator who merges old copies of the shards, and the checks of each IDEMMERGE.
//!
//! A copy can be of any earlier moment, and of a shard that no longer owns its keys. The operator acts like `walctl merge`,
//! but only for one key at a time, so workers and faults come between the keys of a copy.

use idem_protocol::idem::IdemState;
use idem_protocol::idem::merge::{self, Shift, Timed};

use super::reached::Reached;
use super::safeguard::Safeguard;
use super::shard::{Shards, Stored};
use crate::sim::invariants::{Violation, require};

/// One key's record in a copy.
#[derive(Clone)]
pub(super) struct Copied {
    stored: Stored,
    /// The clock of the copied shard at the true time 0.
    clock_ms: u64,
}

impl Copied {
    /// The key's present record, if a copy would offer it.
    pub(super) fn take(key: &str, shards: &Shards) -> Option<Copied> {
        let stored = shards.stored(key)?;
        merge::is_offered(stored.record().state).then(|| Copied {
            stored,
            clock_ms: shards.clock_ms(key),
        })
    }

    pub(super) fn is_result(&self) -> bool {
        self.stored.is_result()
    }

    /// Offers the record twice. Returns true if the server has stored it.
    pub(super) fn merge(
        &self,
        key: &str,
        shards: &mut Shards,
        reached: &mut Reached,
    ) -> Result<bool, Violation> {
        let (offer, before) = (self.offer(key, shards), shards.stored(key));
        let is_stored = send(key, &offer, shards, reached);
        let after = shards.stored(key);
        let (had_result, is_changed) = (before.as_ref().is_some_and(Stored::is_result), after != before);
        require(
            "result_stays",
            !(had_result && is_changed),
            format!("a merge has changed the result of {key}"),
        )?;

        let log_bytes = shards.log_bytes(key);
        send(key, &offer, shards, reached);
        require(
            "repeat_writes_nothing",
            shards.log_bytes(key) == log_bytes,
            format!("a second merge of {key} has written"),
        )?;

        if self.is_result() && self.clock_ms + shards.now < self.stored.deadline.get() {
            // Without AGE, only the record protects this caller.
            let reply = crate::nodes::text(&shards.call(key, &format!("IDEM {key} BEGIN f late 1")));
            require(
                "merged_replays",
                reply == "[completed receipt]",
                format!("{key} does not replay"),
            )?;
        }
        if is_stored {
            reached.merged_results += u64::from(self.is_result());
            reached.merged_pending += u64::from(!self.is_result());
            reached.merges_across_clocks += u64::from(self.clock_ms != shards.clock_ms(key));
            let created_ms = |stored: Option<Stored>| Some(stored?.record().state.origin()?.created_ms);
            if let Some(after_ms) = created_ms(after) {
                let copied_ms = created_ms(Some(self.stored.clone())).expect("a kept record was offered");
                let true_ms = copied_ms + shards.clock_ms(key) - self.clock_ms;
                let is_old_enough =
                    after_ms <= true_ms && created_ms(before).is_none_or(|before_ms| after_ms <= before_ms);
                require(
                    "never_younger",
                    is_old_enough,
                    format!("a merge has made {key} younger"),
                )?;
            }
        }
        Ok(is_stored)
    }

    /// The record for the clock of the key's shard. A missing safeguard puts one of the copy's times back.
    fn offer(&self, key: &str, shards: &Shards) -> Stored {
        let shift = Shift {
            ahead_ms: shards.clock_ms(key).cast_signed() - self.clock_ms.cast_signed(),
        };
        let copied = Timed {
            record: self.stored.record(),
            deadline: self.stored.deadline,
        };
        let Timed {
            mut record,
            mut deadline,
        } = shift.offer(copied);
        if shards.lacks(Safeguard::ConvertMergedDeadline) {
            deadline = copied.deadline;
        }
        if let (IdemState::Kept(kept), Some(origin)) = (&mut record.state, copied.record.state.origin()) {
            if shards.lacks(Safeguard::ConvertMergedCreation) {
                kept.origin.created_ms = origin.created_ms;
            } else if shards.lacks(Safeguard::ConvertMergedBegin) {
                kept.origin.begun_ms = origin.begun_ms;
            }
        }
        Stored::new(record, deadline)
    }
}

/// Returns true if the server has stored `offer`.
fn send(key: &str, offer: &Stored, shards: &mut Shards, reached: &mut Reached) -> bool {
    if shards
        .stored(key)
        .is_some_and(|found| is_overwritten(&found, offer, shards))
    {
        shards.call(key, &format!("DEL {key}"));
    }
    let mut reply = shards.merge(key, offer, None);
    if reply[0] == "contested" && !shards.lacks(Safeguard::Supersede) {
        reached.superseded += 1;
        reply = shards.merge(key, offer, Some(&reply[3]));
    }
    reply[0] == "stored"
}

/// Whether an engine without the missing safeguard would replace `found` with `offer`.
fn is_overwritten(found: &Stored, offer: &Stored, shards: &Shards) -> bool {
    let (is_same, is_pending) = (
        found.record().owner == offer.record().owner,
        found.record().state.is_pending(),
    );
    (shards.lacks(Safeguard::KeepOwnAttempt) && is_pending && !is_same)
        || (shards.lacks(Safeguard::KeepResult) && found.is_result() && !offer.is_result())
        || (shards.lacks(Safeguard::SkipKnownRecord) && found == offer)
}
