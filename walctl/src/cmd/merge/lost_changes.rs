//! Asks the servers whether they have the last change that a lost log has made to an attempt.
//!
//! An offer only moves a key up, from none over pending to a result. It ends no attempt, deletes nothing, and changes no hold.

use std::collections::BTreeMap;

use idem_protocol::Deadline;
use idem_protocol::idem::merge::{Existing, Shift, Timed};

use super::comparison::each_existing;
use super::offers::BATCH_OFFERS_MAX;
use super::target::Target;
use crate::terminal::exit::Result;

/// An attempt at an operation.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Attempt {
    pub(super) db: u8,
    pub(super) key: Box<[u8]>,
    /// `None` if only a result file has the owner.
    pub(super) owner: Option<Box<[u8]>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// An ABORT, or the BEGIN of another attempt that has taken the key.
    Abort,
    /// A BEGIN or an EXTEND has set a hold that lasts until this time.
    Hold(u64),
    /// A command such as EXPIRE or PERSIST.
    Deadline(Deadline),
    Deletion,
}

impl Change {
    /// Whether the servers have `attempt` without this change.
    fn is_missing(self, attempt: &Attempt, existing: Existing<'_>, shift: Shift) -> bool {
        let Existing::Record(found) = existing else {
            return false;
        };
        let state = found.record.state;
        let differs = match self {
            Change::Abort => state.is_pending(),
            Change::Hold(until_ms) => state.is_pending() && state.hold_until_ms() < Some(until_ms),
            // A record that a merge has stored has the shifted deadline.
            Change::Deadline(deadline) => {
                ![deadline, shift.offer(Timed { deadline, ..found }).deadline].contains(&found.deadline)
            }
            Change::Deletion => true,
        };
        differs
            && attempt
                .owner
                .as_deref()
                .is_none_or(|own| own == found.record.owner)
    }
}

/// The changes that the servers lack. `offset_ms` is the offset of the source's clock.
pub(super) fn missing<'c>(
    changes: &'c BTreeMap<Attempt, Change>,
    offset_ms: Option<i64>,
    target: &mut Target,
) -> Result<Vec<(&'c [u8], Change)>> {
    let mut missing = Vec::new();
    for batch in Vec::from_iter(changes).chunks(BATCH_OFFERS_MAX) {
        let judged = each_existing(
            target,
            batch,
            |(attempt, _)| (attempt.db, &attempt.key),
            |&(attempt, change), existing, primary| {
                let is_missing = change.is_missing(attempt, existing, primary.shift_from(offset_ms));
                is_missing.then_some((&*attempt.key, *change))
            },
        )?;
        missing.extend(judged.into_iter().flatten());
    }
    Ok(missing)
}
