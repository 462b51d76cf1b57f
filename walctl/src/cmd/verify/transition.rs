//! Checks that the server could have written an IdempotencyPut in the state before it.
//!
//! Other records need only their tombstone, because SET, DEL and EXPIRE may change any key. The same holds for the
//! records that a shard imports: they are the state of another log.

use idem_engine::keyspace::EntryRef;
use idem_protocol::idem::merge::{self, Existing, Merge, Timed};
use idem_protocol::idem::transition::{self, Abort, Complete};
use idem_protocol::idem::{IdemRecord, IdemState, Kept, TTL_MS_CEILING, keep};
use idem_protocol::shard::MoveStep;
use idem_protocol::slot::slot;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use crate::read::extension::is_extension;
use crate::read::log::Part;
use crate::read::state::{State, idem_record};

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
        message: "an edit of a completed record is missing its tombstone",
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
        is_merged,
    } = part.record
    else {
        return None;
    };
    let import = state
        .keyspace
        .ownership()
        .and_then(|record| record.move_at(&[MoveStep::Importing]));
    if import.is_some_and(|import| import.slots.contains(slot(key))) {
        return None;
    }
    let entry = state.get(part.db, key);
    if is_merged {
        return check_merge(
            entry,
            has_item || after_tombstone,
            Timed { record, deadline },
            state.time,
        );
    }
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
    // For BEGIN, a released record counts as no record.
    let released = before.filter(|before| before.state.is_released());
    let is_taken = (entry.is_some() && released.is_none()) || has_item || after_tombstone;
    let pending = before
        .zip(entry)
        .map(|(before, entry)| (before.state, entry.deadline()));
    // The log does not say whether a BEGIN had REPEAT, or which AGE it had.
    let replaceable = before.filter(|before| {
        let has_hold_ended = before
            .state
            .hold_until_ms()
            .is_some_and(|until_ms| until_ms <= state.time.get());
        (has_hold_ended || before.state.is_forgotten()) && before.fingerprint == record.fingerprint
    });
    match record.state {
        // A BEGIN with REPEAT, or one that has judged a doubt again.
        IdemState::Kept(kept) if replaceable.is_some() && kept.replaces_released && !kept.is_forgotten => {
            check_kept_begin(kept, deadline, replaceable, state.time)
        }
        IdemState::Pending | IdemState::Held { .. } | IdemState::Kept(_) if is_taken => invalid(
            "begun_while_live",
            "BEGIN on a key that already exists, or an EXTEND that its record does not allow",
        ),
        IdemState::Pending | IdemState::Held { .. } => check_begin(record.state, deadline, state.time),
        IdemState::Kept(kept) => check_kept_begin(kept, deadline, released, state.time),
        IdemState::Completed if has_item && entry.is_none() => {
            invalid("completed_twice", "COMPLETE was logged twice")
        }
        IdemState::Completed => {
            match transition::complete(before, record.fingerprint, record.owner, record.result) {
                Complete::Store => {
                    let (pending, old_deadline) = pending?;
                    check_deadline(
                        deadline,
                        keep::completed_deadline(pending, old_deadline, state.time),
                    )
                }
                Complete::AlreadyStored => invalid("completed_twice", "COMPLETE was logged twice"),
                Complete::Refused => invalid(
                    "completed_without_pending",
                    "COMPLETE without a matching pending record",
                ),
            }
        }
        IdemState::Aborted | IdemState::Released(_) => {
            match transition::abort(before, record.fingerprint, record.owner) {
                Abort::Remove => {
                    let (pending, old_deadline) = pending?;
                    match keep::abort(pending, old_deadline, state.time) {
                        (expected, expected_deadline) if expected == record.state => {
                            check_deadline(deadline, expected_deadline)
                        }
                        _ => invalid(
                            "wrong_release",
                            "ABORT did not leave the released record that its pending record requires",
                        ),
                    }
                }
                Abort::Refused => invalid(
                    "aborted_without_pending",
                    "ABORT without a matching pending record",
                ),
            }
        }
    }
}

fn invalid(kind: &'static str, message: &'static str) -> Option<InvalidTransition> {
    Some(InvalidTransition { kind, message })
}

/// Checks an IDEMMERGE. The log lacks the offer, but the record that it became must be a valid offer too.
fn check_merge(
    entry: Option<EntryRef<'_>>,
    had_item: bool,
    put: Timed<'_>,
    time: UnixMs,
) -> Option<InvalidTransition> {
    let existing = match entry.map(|entry| (idem_record(entry), entry.deadline())) {
        Some((Some(record), deadline)) => Existing::Record(Timed { record, deadline }),
        None if !had_item => Existing::Nothing,
        _ => Existing::Other,
    };
    let is_allowed = merge::is_offered(put.record.state)
        && matches!(
            merge::decide(existing, put.record),
            Merge::Store | Merge::Supersede
        );
    if !is_allowed {
        invalid(
            "merged_over_record",
            "a merge has replaced a record that it must keep",
        )
    } else if put.deadline.has_expired(time) || merge::stored(existing, put, time) != put {
        invalid(
            "merged_with_wrong_times",
            "a merge has made its operation younger, or its deadline too early",
        )
    } else {
        None
    }
}

/// Checks a BEGIN without KEEP.
fn check_begin(state: IdemState, deadline: Deadline, time: UnixMs) -> Option<InvalidTransition> {
    let ttl_ms = deadline.get().saturating_sub(time.get());
    let hold_ms = state
        .hold_until_ms()
        .map(|until_ms| until_ms.saturating_sub(time.get()));
    check_durations(ttl_ms, hold_ms)
}

fn check_durations(ttl_ms: u64, hold_ms: Option<u64>) -> Option<InvalidTransition> {
    if !(1..=TTL_MS_CEILING).contains(&ttl_ms) {
        invalid(
            "deadline_out_of_bounds",
            "BEGIN with a TTL outside 1 ms to 90 days",
        )
    } else if hold_ms.is_some_and(|hold_ms| !(1..=ttl_ms).contains(&hold_ms)) {
        invalid("hold_out_of_bounds", "BEGIN with a hold outside 1 ms to its TTL")
    } else {
        None
    }
}

/// Checks a BEGIN with KEEP. The log does not say whether it had AGE, so a missing doubt cannot be detected.
fn check_kept_begin(
    kept: Kept,
    deadline: Deadline,
    replaced: Option<IdemRecord<'_>>,
    time: UnixMs,
) -> Option<InvalidTransition> {
    let hold_ms = kept.hold_until_ms.saturating_sub(time.get());
    // The hold of a forgotten record may have ended already.
    let hold_ms = Some(hold_ms).filter(|hold_ms| *hold_ms > 0 || !kept.is_forgotten);
    let earlier = replaced.and_then(|replaced| replaced.state.origin());
    let created_ms_max = earlier.map_or(time.get(), |earlier| earlier.created_ms);
    if deadline != keep::deadline(kept, time) {
        invalid("deadline_out_of_bounds", "BEGIN with KEEP has a wrong deadline")
    } else if kept.origin.begun_ms != time.get()
        || kept.origin.created_ms > created_ms_max
        || kept.replaces_released != replaced.is_some()
    {
        invalid(
            "wrong_origin",
            "BEGIN with KEEP has times that do not follow from its key's record",
        )
    } else {
        check_durations(kept.ttl_ms, hold_ms)
    }
}

fn check_deadline(logged: Deadline, expected: Deadline) -> Option<InvalidTransition> {
    if logged == expected {
        return None;
    }
    invalid(
        "deadline_changed",
        "COMPLETE or ABORT changed the deadline, or did not count a kept record's TTL from its own time",
    )
}
