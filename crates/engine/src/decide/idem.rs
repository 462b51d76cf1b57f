//! `IDEM key BEGIN | COMPLETE | ABORT | EXTEND | INSPECT`. [`transition`] and [`keep`] define the legal transitions. This
//! module validates the arguments, reads the key and builds the log record.
//!
//! # Why a torn completion keeps a deadline
//!
//! COMPLETE gives a key a result and a deadline. Without KEEP, the deadline is that of the pending record. With KEEP, the
//! pending record has [`Deadline::KEPT`], which never passes, or a sliding deadline. COMPLETE replaces it with its own time plus the TTL. If
//! the result and the deadline were two log records, a crash between them would leave a result that never expires, or
//! one without a deadline, which IDEM rejects. The sabotages `EternalResult` and `DeadlineInSecondRecord` are those bugs.
//!
//! Each action that writes therefore logs one [`Record::IdempotencyPut`]. It holds the whole IDEM record and its absolute
//! deadline under one checksum, and `Keyspace::apply` stores both in one step. The record needs no earlier one and no
//! clock, so a replay gives the same deadline. Inside MULTI, it is one part of a single Transaction record.
//!
//! A crash can still tear that record on the disk. But recovery replays only whole frames: `SegmentReader::next_frame` in
//! `crates/wal` checks every record of a frame before it returns any. A start thus finds one of three cases:
//!
//! | the completion's frame is | recovery | the key then has |
//! |---|---|---|
//! | whole | replays it | the result, with the deadline that COMPLETE chose |
//! | torn or missing | ends the log before it, and moves any torn bytes to a cut file | its previous record, with that record's deadline |
//! | damaged, with evidence of its sync | refuses to start | no value, because the server does not serve |
//!
//! In the second case, the previous record is normally the pending one of BEGIN or EXTEND, which was logged whole in the
//! same way. The operation is pending as if COMPLETE had never arrived, and its owner can repeat the command while
//! that record is live. A repeated COMPLETE in the first case finds its result and writes nothing, so it does not move the
//! deadline. The test `torn_completion` tears real completions at many offsets.
//!
//! No client has seen a torn completion, because every reply that reveals it waits for its sync ([`barrier`](crate::barrier)).
//! `crates/wal/src/recovery/scan/evidence.rs` explains how recovery tells the last two cases apart, and when it cannot.
//!
//! This argument covers only crashes: a command such as PERSIST can still remove a deadline.
//!
//! The cost is that each log record repeats the fingerprint, the owner and the deadline, and that a torn frame also loses
//! its intact records.

use idem_protocol::command::SubcommandId;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::idem::transition::{self, Abort, Complete, Extend, Extension};
use idem_protocol::idem::{HEADER_BYTES, IdemRecord, IdemState, Label, RESULT_BYTES_MAX, keep};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use super::call::{Call, Decided};
use super::idem_args::{duration_ms, tokens};
use super::idem_begin;
use crate::abandoned::Resolved;
use crate::counters::IdemMetric;
use crate::decision::Decision;
use crate::view::View;

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    match call.subcommand() {
        Some(SubcommandId::IdemBegin) => idem_begin::decide(call, view),
        Some(SubcommandId::IdemComplete) => complete(call, view),
        Some(SubcommandId::IdemAbort) => abort(call, view),
        Some(SubcommandId::IdemExtend) => extend(call, view),
        Some(SubcommandId::IdemInspect) => inspect(call, view),
        // The server answers HELP.
        _ => Err(errors::syntax()),
    }
}

fn complete<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let (key, fingerprint, owner) = tokens(call)?;
    let result = call.arg(5);
    if result.len() > RESULT_BYTES_MAX {
        return Err(format!("ERR result must have at most {RESULT_BYTES_MAX} bytes").into());
    }
    let record = IdemRecord {
        state: IdemState::Completed,
        fingerprint,
        owner,
        result,
        label: Label::NONE,
    };
    if record.encoded_len() > view.bulk_bytes_max() {
        let room = view
            .bulk_bytes_max()
            .saturating_sub(HEADER_BYTES + fingerprint.len() + owner.len());
        return Err(format!("ERR result must have at most {room} bytes here (proto-max-bulk-len)").into());
    }
    let found = view.idem(call.db, key)?;
    Ok(
        match (
            transition::complete(found.map(|(record, _)| record), fingerprint, owner, result),
            found,
        ) {
            (Complete::Store, Some((pending, deadline))) => {
                let record = Record::IdempotencyPut {
                    key,
                    deadline: keep::completed_deadline(pending.state, deadline, view.now()),
                    record,
                    is_merged: false,
                };
                end(call.db, record, pending, view.now()).counted(IdemMetric::Completed)
            }
            (Complete::AlreadyStored, _) => Decision::reply(Reply::Int(1)),
            (Complete::Store | Complete::Refused, _) => {
                Decision::reply(Reply::Int(0)).counted(IdemMetric::RefusedComplete)
            }
        },
    )
}

fn abort<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let (key, fingerprint, owner) = tokens(call)?;
    let found = view.pending(call.db, key)?;
    Ok(
        match (
            transition::abort(found.map(|(record, _)| record), fingerprint, owner),
            found,
        ) {
            (Abort::Remove, Some((pending, deadline))) => {
                let (state, deadline) = keep::abort(pending.state, deadline, view.now());
                let record = IdemRecord {
                    state,
                    fingerprint,
                    owner,
                    result: &[],
                    label: Label::NONE,
                };
                let record = Record::IdempotencyPut {
                    key,
                    deadline,
                    record,
                    is_merged: false,
                };
                end(call.db, record, pending, view.now()).counted(IdemMetric::Aborted)
            }
            (Abort::Remove | Abort::Refused, _) => Decision::reply(Reply::Int(0)),
        },
    )
}

fn extend<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let (key, fingerprint, owner) = tokens(call)?;
    // The view's time stops while the log is full. Counting from it would confirm a hold that the record does not have.
    let from_ms = call.clock.max(view.now()).get();
    let extension = if call.arg(5).eq_ignore_ascii_case(b"hold") {
        Extension::HoldUntil(from_ms + duration_ms(call, 6, "hold_ms", view)?)
    } else if call.arg(5).eq_ignore_ascii_case(b"ttl") {
        Extension::Deadline(from_ms + duration_ms(call, 6, "ttl_ms", view)?)
    } else {
        return Err(Text::from(
            "ERR syntax error: HOLD hold_ms or TTL ttl_ms must follow the owner",
        ));
    };
    let found = view.pending(call.db, key)?;
    let live = found.map(|(record, deadline)| (record, deadline.get()));
    let refused = || Decision::reply(Reply::Int(0)).counted(IdemMetric::RefusedExtend);
    Ok(
        match transition::extend(live, fingerprint, owner, extension, view.now().get()) {
            Extend::Store { state, deadline_ms } => {
                let (pending, _) = found.expect("only a live record is extended");
                let record = Record::IdempotencyPut {
                    key,
                    deadline: Deadline::at(deadline_ms),
                    record: call.scratch.copy_idem(IdemRecord { state, ..pending }),
                    is_merged: false,
                };
                Decision::record(call.db, record, Reply::Int(1)).counted(IdemMetric::Extended)
            }
            Extend::Unchanged => Decision::reply(Reply::Int(1)).counted(IdemMetric::Extended),
            Extend::HoldEnded { since_ms } => {
                view.depend_on_hold_end(since_ms);
                refused()
            }
            Extend::Refused => refused(),
        },
    )
}

/// Replaces the record `pending` with `record`, and replies 1.
#[inline(always)]
fn end<'c, 'k>(db: u8, record: Record<'c>, pending: IdemRecord<'_>, now: UnixMs) -> Decision<'c, 'k> {
    let mut decision = Decision::record(db, record, Reply::Int(1));
    decision.effects.resolved = Resolved::of(pending.state, now);
    decision
}

fn inspect<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let found = view.idem(call.db, call.arg(1))?;
    let Some((record, deadline)) = found.filter(|(record, _)| !record.state.is_released()) else {
        return Ok(Decision::reply(Reply::Null));
    };
    Ok(Decision::reply(Reply::Map(
        inspection(record, deadline, view.now()).collect(),
    )))
}

/// The fields of the reply to INSPECT.
pub(super) fn inspection<'k>(
    record: IdemRecord<'k>,
    deadline: Deadline,
    now: UnixMs,
) -> impl Iterator<Item = (Reply<'k>, Reply<'k>)> {
    let ttl_ms = deadline.get().saturating_sub(now.get());
    let pairs = [
        ("state", Reply::text(record.state.word())),
        ("fingerprint", Reply::Bulk(record.fingerprint)),
        ("owner", Reply::Bulk(record.owner)),
        ("deadline_ms", int(deadline.get())),
        ("ttl_ms", int(ttl_ms)),
        ("result_bytes", int(record.result.len() as u64)),
    ];
    let hold = record
        .state
        .hold_until_ms()
        .map(|until_ms| ("hold_until_ms", int(until_ms)));
    let created = record
        .state
        .origin()
        .map(|origin| ("created_ms", int(origin.created_ms)));
    let label = [("name", record.label.name), ("note", record.label.note)]
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(field, text)| (field, Reply::Bulk(text)));
    pairs
        .into_iter()
        .chain(hold)
        .chain(created)
        .chain(label)
        .map(|(name, value)| (Reply::text(name), value))
}

/// Saturates at the largest RESP integer.
fn int<'k>(value: u64) -> Reply<'k> {
    Reply::Int(i64::try_from(value).unwrap_or(i64::MAX))
}
