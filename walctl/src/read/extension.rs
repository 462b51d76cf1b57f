//! Recognizes the records of EXTEND, and of a retry that postpones a sliding deadline.
//!
//! They have the layout of BEGIN's, so only the state before them tells them apart.

use idem_engine::keyspace::EntryRef;
use idem_protocol::idem::transition::{Extend, Extension, extend};
use idem_protocol::idem::{IdemRecord, TTL_MS_CEILING, keep};
use idem_protocol::{Deadline, UnixMs};

use crate::read::state::idem_record;

/// Whether an EXTEND or a retry at `time` can turn the live entry `before` into `record` with `deadline`.
pub(crate) fn is_extension(
    before: EntryRef<'_>,
    record: IdemRecord<'_>,
    deadline: Deadline,
    time: UnixMs,
) -> bool {
    let state = record.state;
    let deadline_ms = deadline.get();
    let now_ms = time.get();
    let live = idem_record(before).zip(before.deadline().is_some().then(|| before.deadline().get()));
    if live.is_none_or(|(old, _)| old.label != record.label) {
        return false;
    }
    if idem_record(before) == Some(record) && state.slides() {
        return keep::postpone(state, before.deadline(), time) == Some(deadline);
    }
    let (extension, end_ms) = match state.hold_until_ms() {
        Some(until_ms) if deadline == before.deadline() => (Extension::HoldUntil(until_ms), until_ms),
        _ => (Extension::Deadline(deadline_ms), deadline_ms),
    };
    end_ms <= now_ms + TTL_MS_CEILING
        && extend(live, record.fingerprint, record.owner, extension, now_ms)
            == Extend::Store { state, deadline_ms }
}

/// Whether a retry at `time` has written `record` with `deadline`, for a reader that lacks the entry before it.
pub(crate) fn looks_postponed(record: IdemRecord<'_>, deadline: Deadline, time: UnixMs) -> bool {
    let sliding = record.state.kept().filter(|_| record.state.slides());
    sliding.is_some_and(|kept| kept.origin.begun_ms < time.get() && deadline == keep::deadline(kept, time))
}
