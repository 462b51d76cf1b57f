//! `IDEM key BEGIN | COMPLETE | ABORT | EXTEND | INSPECT`.
//!
//! [`transition`] defines the legal transitions. This module validates the arguments, reads the key and builds one
//! record with both value and deadline. A stored result is copied only into the reply.

use idem_protocol::command::SubcommandId;
use idem_protocol::command::errors::{self, Text};
use idem_protocol::idem::transition::{self, Abort, Begin, BeginFlags, Complete, Extend, Extension, Pending};
use idem_protocol::idem::{
    HEADER_BYTES, IdemRecord, IdemState, RESULT_BYTES_MAX, TOKEN_BYTES_MAX, fencing_token,
};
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
        Some(SubcommandId::IdemExtend) => extend(call, view),
        Some(SubcommandId::IdemInspect) => inspect(call, view),
        // The server answers HELP.
        _ => Err(errors::syntax()),
    }
}

fn begin<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let (key, fingerprint, owner) = tokens(call)?;
    let ttl_ms = duration_ms(call, 5, "ttl_ms", view)?;
    let (hold_ms, flags, has_fence) = begin_options(call, ttl_ms)?;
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
            let reply = if has_fence {
                fenced(call, view, view.now())?
            } else {
                word("acquired")
            };
            Decision::record(call.db, record, reply).counted(IdemMetric::Acquired)
        }
        Begin::Conflict => Decision::reply(word("conflict")).counted(IdemMetric::Conflict),
        Begin::Pending => {
            let record = live.expect("only a live record is pending");
            match transition::pending(record, owner, flags, now_ms) {
                Pending::Running => Decision::reply(word("pending")).counted(IdemMetric::Pending),
                // Like a repeated COMPLETE, this is not a new operation, so no counter changes.
                Pending::Reacquired if has_fence => {
                    // No record carries the present time, so a restart could grant the key at an earlier one.
                    let time = view.log_time();
                    Decision::reply(fenced(call, view, time)?)
                }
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

/// The reply `acquired` with the fencing token of `time`.
fn fenced<'c: 'k, 'k>(call: Call<'c>, view: &View<'k>, time: UnixMs) -> Result<Reply<'k>, Text> {
    let token = fencing_token(view.slot_version(call.arg(1)), time.get());
    let token = token.map_err(|error| format!("ERR {error}"))?;
    Ok(Reply::bulks(&[
        b"acquired",
        call.scratch.digits(token.cast_signed()),
    ]))
}

/// Parses `[HOLD hold_ms] [RETRYABLE] [FENCE]` in any order. Returns `hold_ms`, the flags, and whether FENCE is given.
#[inline(always)]
fn begin_options(call: Call<'_>, ttl_ms: u64) -> Result<(Option<u64>, BeginFlags, bool), Text> {
    let (mut hold_ms, mut flags, mut has_fence, mut at) = (None, BeginFlags::default(), false, 6);
    let count = call.args.len();
    if count > 10 {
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
        } else if !has_fence && call.arg(at).eq_ignore_ascii_case(b"fence") {
            (has_fence, at) = (true, at + 1);
        } else {
            return Err(
                "ERR syntax error: only HOLD hold_ms, RETRYABLE and FENCE may follow ttl_ms, each once"
                    .into(),
            );
        }
    }
    Ok((hold_ms, flags, has_fence))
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
            // A completion never extends retention.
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
    let found = view.pending(call.db, key)?;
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
                let record = Record::IdempotencyPut {
                    key,
                    deadline: Deadline::at(deadline_ms),
                    record: IdemRecord {
                        state,
                        fingerprint,
                        owner,
                        result: &[],
                    },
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

/// Argument `index` as a duration of 1 ms to `idem-max-ttl-ms`.
#[inline(always)]
fn duration_ms(call: Call<'_>, index: usize, name: &str, view: &View<'_>) -> Result<u64, Text> {
    call.positive(index, name, view.ttl_ms_max())
        .map_err(|error| format!("{error}; the option idem-max-ttl-ms sets the maximum").into())
}

fn word<'k>(word: &'static str) -> Reply<'k> {
    Reply::bulks(&[word.as_bytes()])
}

/// Saturates at the largest RESP integer.
fn int<'k>(value: u64) -> Reply<'k> {
    Reply::Int(i64::try_from(value).unwrap_or(i64::MAX))
}
