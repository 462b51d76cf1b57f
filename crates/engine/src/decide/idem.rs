//! `IDEM key BEGIN | COMPLETE | ABORT | INSPECT`.
//!
//! [`transition`] defines the legal transitions. This module validates the arguments, reads the key and builds one
//! record with both value and deadline. A stored result is copied only into the reply.

use idem_protocol::command::SubcommandId;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::idem::transition::{self, Abort, Begin, BeginFlags, Complete, Pending};
use idem_protocol::idem::{HEADER_BYTES, IdemRecord, IdemState, RESULT_BYTES_MAX, TOKEN_BYTES_MAX};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use super::call::{Call, Decided};
use crate::counters::IdemMetric;
use crate::decision::Decision;
use crate::view::View;

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    match call.subcommand() {
        Some(SubcommandId::IdemBegin) => begin(call, view),
        Some(SubcommandId::IdemComplete) => complete(call, view),
        Some(SubcommandId::IdemAbort) => abort(call, view),
        Some(SubcommandId::IdemInspect) => inspect(call, view),
        // The command table has no other IDEM action.
        _ => Err(errors::syntax().into()),
    }
}

fn begin<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let (key, fingerprint, owner) = tokens(call)?;
    let ttl_ms = call
        .positive(5, "ttl_ms", view.ttl_ms_max())
        .map_err(|error| format!("{error}; the option idem-max-ttl-ms sets the maximum"))?;
    let (hold_ms, flags) = begin_options(call, ttl_ms)?;
    let now_ms = view.now().get();
    let live = view.idem(call.db, key)?.map(|(record, _)| record);
    Ok(match transition::begin(live, fingerprint) {
        Begin::Acquire => {
            let record = IdemRecord {
                state: IdemState::pending(hold_ms.map(|hold_ms| now_ms + hold_ms)),
                fingerprint,
                owner,
                result: &[],
            };
            let deadline = Deadline::at(now_ms + ttl_ms);
            let record = Record::IdempotencyPut {
                key,
                deadline,
                record,
            };
            Decision::record(call.db, record, word("acquired")).counted(IdemMetric::Acquired)
        }
        Begin::Conflict => Decision::reply(word("conflict")).counted(IdemMetric::Conflict),
        Begin::Pending => {
            let record = live.expect("only a live record is pending");
            match transition::pending(record, owner, flags, now_ms) {
                Pending::Running => Decision::reply(word("pending")).counted(IdemMetric::Pending),
                // Like a repeated COMPLETE, this is not a new operation, so no counter changes.
                Pending::Reacquired => Decision::reply(word("acquired")),
                Pending::TooLate { since_ms } => {
                    view.depend_on_hold_end(since_ms);
                    Decision::reply(word("pending")).counted(IdemMetric::Pending)
                }
                Pending::Abandoned { since_ms } => {
                    view.depend_on_hold_end(since_ms);
                    let since = call.scratch.digits(since_ms.cast_signed());
                    Decision::reply(Reply::bulks(&[b"abandoned", record.owner, since]))
                        .counted(IdemMetric::Abandoned)
                }
            }
        }
        Begin::Completed { result } => {
            Decision::reply(Reply::bulks(&[b"completed", result])).counted(IdemMetric::Replayed)
        }
    })
}

/// Parses `[HOLD hold_ms] [RETRYABLE]` in either order. Returns `hold_ms` and the flags.
#[inline(always)]
fn begin_options(call: Call<'_>, ttl_ms: u64) -> Result<(Option<u64>, BeginFlags), Text> {
    let (mut hold_ms, mut flags, mut at) = (None, BeginFlags::default(), 6);
    let count = call.args.len();
    if count > 9 {
        return Err(errors::wrong_arguments(call.name()));
    }
    while at < count {
        if !flags.has_hold && call.arg(at).eq_ignore_ascii_case(b"hold") {
            if at + 1 == count {
                return Err(errors::wrong_arguments(call.name()));
            }
            hold_ms = Some(call.positive(at + 1, "hold_ms", ttl_ms)?);
            (flags.has_hold, at) = (true, at + 2);
        } else if !flags.is_retryable && call.arg(at).eq_ignore_ascii_case(b"retryable") {
            (flags.is_retryable, at) = (true, at + 1);
        } else {
            return Err(
                "ERR syntax error: only HOLD hold_ms and RETRYABLE may follow ttl_ms, each once".into(),
            );
        }
    }
    Ok((hold_ms, flags))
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
            // The deadline is the one that BEGIN set: a completion never extends retention.
            (Complete::Store, Some((pending, deadline))) => {
                let record = Record::IdempotencyPut {
                    key,
                    deadline,
                    record,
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
    let found = view.idem_in_memory(call.db, key)?;
    Ok(
        match (
            transition::abort(found.map(|(record, _)| record), fingerprint, owner),
            found,
        ) {
            (Abort::Remove, Some((pending, deadline))) => {
                let record = IdemRecord {
                    state: IdemState::Aborted,
                    fingerprint,
                    owner,
                    result: &[],
                };
                let record = Record::IdempotencyPut {
                    key,
                    deadline,
                    record,
                };
                end(call.db, record, pending, view.now()).counted(IdemMetric::Aborted)
            }
            (Abort::Remove | Abort::Refused, _) => Decision::reply(Reply::Int(0)),
        },
    )
}

/// Replaces the record `pending` with `record`, and replies 1.
#[inline(always)]
fn end<'c, 'k>(db: u8, record: Record<'c>, pending: IdemRecord<'_>, now: UnixMs) -> Decision<'c, 'k> {
    let mut decision = Decision::record(db, record, Reply::Int(1));
    decision.effects.resolved_hold_ms = pending
        .state
        .hold_until_ms()
        .filter(|until_ms| *until_ms <= now.get());
    decision
}

fn inspect<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let Some((record, deadline)) = view.idem(call.db, call.arg(1))? else {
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
    pairs
        .into_iter()
        .chain(hold)
        .map(|(name, value)| (Reply::text(name), value))
}

/// Key, fingerprint, owner.
type Tokens<'c> = (&'c [u8], &'c [u8], &'c [u8]);

/// Returns key, fingerprint and owner after checking the lengths of the last two.
#[inline(always)]
fn tokens<'c>(call: Call<'c>) -> Result<Tokens<'c>, Text> {
    for (name, token) in [("fingerprint", call.arg(3)), ("owner", call.arg(4))] {
        if !(1..=TOKEN_BYTES_MAX).contains(&token.len()) {
            return Err(format!("ERR {name} must have 1 to {TOKEN_BYTES_MAX} bytes").into());
        }
    }
    Ok((call.arg(1), call.arg(3), call.arg(4)))
}

fn word<'k>(word: &'static str) -> Reply<'k> {
    Reply::bulks(&[word.as_bytes()])
}

/// Saturates at the largest RESP integer.
fn int<'k>(value: u64) -> Reply<'k> {
    Reply::Int(i64::try_from(value).unwrap_or(i64::MAX))
}
