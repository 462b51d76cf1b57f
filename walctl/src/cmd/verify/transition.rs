//! Checks that the server could have written an IdempotencyPut in the state before it.
//!
//! Other records need only their tombstone, because SET, DEL and EXPIRE may change any key. The same holds for the
//! records that a shard imports: they are the state of another log.

use idem_engine::keyspace::EntryRef;
use idem_protocol::idem::transition::{self, Abort, Complete};
use idem_protocol::idem::{IdemState, TTL_MS_CEILING};
use idem_protocol::shard::Step;
use idem_protocol::slot::slot;
use idem_protocol::wal::Record;

use crate::extension::is_extension;
use crate::log::Part;
use crate::state::{State, idem_record};

pub(super) struct InvalidTransition {
    /// A fixed word for scripts.
    pub(super) kind: &'static str,
    pub(super) message: &'static str,
}

/// `has_item`: the key has a visible, live item. `after_tombstone`: the previous part has hidden such an item.
pub(super) fn check(
    state: &State,
    part: &Part<'_>,
    has_item: bool,
    after_tombstone: bool,
) -> Option<InvalidTransition> {
    let lacks_tombstone = has_item && !matches!(part.record, Record::Tombstone { .. });
    check_put(state, part, has_item, after_tombstone).or(lacks_tombstone.then_some(InvalidTransition {
        kind: "tombstone_missing",
        message: "an edit of a completed record lacks its tombstone",
    }))
}

fn check_put(
    state: &State,
    part: &Part<'_>,
    has_item: bool,
    after_tombstone: bool,
) -> Option<InvalidTransition> {
    let Record::IdempotencyPut {
        key,
        deadline,
        record,
    } = part.record
    else {
        return None;
    };
    let import = state
        .keyspace
        .ownership()
        .and_then(|record| record.move_at(&[Step::Importing]));
    if import.is_some_and(|import| import.slots.contains(slot(key))) {
        return None;
    }
    let invalid = |kind, message| Some(InvalidTransition { kind, message });
    let entry = state.get(part.db, key);
    if entry.is_some_and(|entry| is_extension(entry, record, deadline, state.time)) {
        return None;
    }
    let before = entry.and_then(idem_record);
    // A compaction and a deadline edit log a completed record again.
    let repeats =
        |entry: EntryRef<'_>| before == Some(record) && (after_tombstone || entry.deadline().is_none());
    if record.state == IdemState::Completed && entry.map_or(after_tombstone, repeats) {
        return None;
    }
    let ttl_ms = deadline.get().saturating_sub(state.time.get());
    match record.state {
        IdemState::Pending | IdemState::Held { .. } if entry.is_some() || has_item || after_tombstone => {
            invalid(
                "begun_while_live",
                "BEGIN on a key that already exists, or an EXTEND that its record does not allow",
            )
        }
        IdemState::Pending | IdemState::Held { .. } if !(1..=TTL_MS_CEILING).contains(&ttl_ms) => invalid(
            "deadline_out_of_bounds",
            "BEGIN with a TTL outside 1 ms to 90 days",
        ),
        IdemState::Held { until_ms } if until_ms <= state.time.get() || until_ms > deadline.get() => {
            invalid("hold_out_of_bounds", "BEGIN with a hold outside 1 ms to its TTL")
        }
        IdemState::Pending | IdemState::Held { .. } => None,
        IdemState::Completed if has_item && entry.is_none() => {
            invalid("completed_twice", "COMPLETE was logged twice")
        }
        IdemState::Completed => {
            match transition::complete(before, record.fingerprint, record.owner, record.result) {
                Complete::Store => None,
                Complete::AlreadyStored => invalid("completed_twice", "COMPLETE was logged twice"),
                Complete::Refused => invalid(
                    "completed_without_pending",
                    "COMPLETE without a matching pending record",
                ),
            }
        }
        IdemState::Aborted => match transition::abort(before, record.fingerprint, record.owner) {
            Abort::Remove => None,
            Abort::Refused => invalid(
                "aborted_without_pending",
                "ABORT without a matching pending record",
            ),
        },
    }
    .or_else(|| {
        entry.filter(|entry| entry.deadline() != deadline)?;
        invalid("deadline_changed", "COMPLETE or ABORT changed the deadline")
    })
}
