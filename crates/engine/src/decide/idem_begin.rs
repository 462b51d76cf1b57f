//! The decision of BEGIN. `begin_args.rs` has its syntax.

use idem_protocol::command::errors::Text;
use idem_protocol::idem::keep;
use idem_protocol::idem::transition::{self, Begin, BeginFlags, Pending};
use idem_protocol::idem::{IdemRecord, IdemState, Kept, NEW_KEY_BYTES_MAX, fencing_token};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use super::begin_args::Arguments;
use super::call::{Call, Decided};
use crate::counters::IdemMetric;
use crate::decision::Decision;
use crate::prefixes::KeyPrefix;
use crate::sliding::SlidingGroup;
use crate::view::View;

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let args = &Arguments::parse(call, view)?;
    let found = view.idem(call.db, args.key)?;
    let live = found.map(|(record, _)| record);
    // A transaction with DEL and BEGIN replaces a record, which a refusal would leave deleted.
    let is_new = live.is_none() && !view.follows_deletion;
    Ok(match transition::begin(live, args.fingerprint) {
        Begin::Acquire if args.key.len() > NEW_KEY_BYTES_MAX && is_new => {
            return Err(format!(
                "ERR a new key must have at most {NEW_KEY_BYTES_MAX} bytes; use a digest of a long id"
            )
            .into());
        }
        Begin::Acquire => match args.kept() {
            Some(begin) => {
                let kept = keep::begin(begin, live, horizon(view), view.now());
                if is_new && let Some(refusal) = refuse_kept(call, args, kept, view) {
                    return Ok(refusal);
                }
                put_kept(call, args, kept, view)?
            }
            None => {
                if is_new && let Some(refusal) = refuse_at_limit(args.key, false, view) {
                    return Ok(refusal);
                }
                let now = view.now();
                let state = IdemState::pending(args.options.hold_ms.map(|hold_ms| now.get() + hold_ms));
                let record = args.put(state, args.owner, Deadline::at(now.get() + args.ttl_ms));
                let reply = acquired(call, args, now, view)?;
                Decision::record(call.db, record, reply).counted(IdemMetric::Acquired)
            }
        },
        Begin::Conflict => Decision::reply(word("conflict")).counted(IdemMetric::Conflict),
        Begin::Pending => {
            let (record, deadline) = found.expect("only a live record is pending");
            let mut decision = answer_pending(call, args, record, view)?;
            if decision.effects.record.is_none()
                && let Some(deadline) = keep::postpone(record.state, deadline, view.now())
            {
                let postponed = Record::IdempotencyPut {
                    key: args.key,
                    deadline,
                    record: call.scratch.copy_idem(record),
                    is_merged: false,
                };
                decision.effects.record = Some((call.db, postponed));
                decision.effects.postpones = true;
            }
            decision
        }
        Begin::Completed { result } => {
            Decision::reply(Reply::bulks(&[b"completed", result])).counted(IdemMetric::Replayed)
        }
    })
}

fn horizon(view: &mut View<'_>) -> Option<UnixMs> {
    view.horizon().map(|horizon| horizon.time)
}

/// The error for a new kept record that meets the limit of its prefix, or that of the sliding records.
#[inline]
fn refuse_kept<'c, 'k>(
    call: Call<'c>,
    args: &Arguments<'c>,
    kept: Kept,
    view: &mut View<'k>,
) -> Option<Decision<'c, 'k>> {
    let group = SlidingGroup {
        name: args.options.label().name,
        is_forgotten: kept.is_forgotten,
    };
    if kept.is_sliding
        && let Some(limit_bytes) = view.sliding_limit_of(call.db, group)
    {
        let error = format!(
            "OOM failed requests have reached their limit of {limit_bytes} bytes, and this name has too many of them; \
             resolve them, or raise maxmemory"
        );
        return Some(Decision::error(error).counted(IdemMetric::SlidingLimited));
    }
    refuse_at_limit(args.key, kept.is_forgotten, view)
}

/// The error for a new operation whose prefix is at its limit.
///
/// Forgotten records have their own count, because a backlog in doubt must not keep new operations out.
#[inline]
fn refuse_at_limit<'c, 'k>(key: &[u8], is_forgotten: bool, view: &mut View<'k>) -> Option<Decision<'c, 'k>> {
    let (prefix, pending) = view.limited_prefix(key)?;
    let (count, kind) = match is_forgotten {
        true => (pending.forgotten, "operations whose record may be lost"),
        false => (pending.operations, "pending operations"),
    };
    let is_refused = count >= prefix.pending_max?;
    is_refused.then(|| Decision::error(limit_error(prefix, kind)).counted(IdemMetric::Limited))
}

/// The name has no quotes, because clients cut an error at its first quote to keep keys out of their logs.
#[cold]
fn limit_error(prefix: &KeyPrefix, kind: &str) -> String {
    format!(
        "OOM the key prefix {} has reached its limit of {} {kind}; retry later, resolve them, or raise the limit \
         in key-prefixes",
        prefix.name,
        prefix.pending_max.unwrap_or_default()
    )
}

/// Writes a kept or a forgotten record.
fn put_kept<'c: 'k, 'k>(
    call: Call<'c>,
    args: &Arguments<'c>,
    kept: Kept,
    view: &mut View<'k>,
) -> Decided<'c, 'k> {
    let now = view.now();
    let (state, deadline) = (IdemState::Kept(kept), keep::deadline(kept, now));
    let mut decision = if kept.is_forgotten {
        let owner = call.scratch.copy(&keep::forgotten_owner(args.owner));
        let (reply, metric) = if now.get() < kept.hold_until_ms {
            (word("pending"), IdemMetric::Pending)
        } else {
            (abandoned(call, owner, kept.hold_until_ms), IdemMetric::Abandoned)
        };
        Decision::record(call.db, args.put(state, owner, deadline), reply).counted(metric)
    } else {
        let reply = acquired(call, args, now, view)?;
        Decision::record(call.db, args.put(state, args.owner, deadline), reply).counted(IdemMetric::Acquired)
    };
    decision.effects.begins_kept = Some(kept.into());
    Ok(decision)
}

/// The reply to a BEGIN that finds the pending `record` with its fingerprint.
fn answer_pending<'c: 'k, 'k>(
    call: Call<'c>,
    args: &Arguments<'c>,
    record: IdemRecord<'k>,
    view: &mut View<'k>,
) -> Decided<'c, 'k> {
    if record.state.is_forgotten()
        && let Some(begin) = args.kept()
        && let Some(kept) = keep::judge_again(begin, record.state, horizon(view), view.now())
    {
        return match refuse_kept(call, args, kept, view) {
            Some(refusal) => Ok(refusal),
            None => put_kept(call, args, kept, view),
        };
    }
    let flags = BeginFlags {
        has_hold: args.options.hold_ms.is_some(),
        is_retryable: args.options.is_retryable,
    };
    Ok(
        match transition::pending(record, args.owner, flags, view.now().get()) {
            Pending::Running => Decision::reply(word("pending")).counted(IdemMetric::Pending),
            // Like a repeated COMPLETE, this is not a new operation, so no counter changes.
            Pending::Reacquired if args.options.has_fence => {
                // No record carries the present time, so a restart could grant the key at an earlier one.
                let time = view.log_time();
                Decision::reply(acquired(call, args, time, view)?)
            }
            Pending::Reacquired => Decision::reply(word("acquired")),
            Pending::TooLate { since_ms } => {
                view.depend_on_hold_end(since_ms);
                Decision::reply(word("pending")).counted(IdemMetric::Pending)
            }
            Pending::Abandoned { since_ms } => {
                if let Some(kept) = args.repeat(record.state, view.now()) {
                    let hold_ms = args.options.hold_ms.expect("REPEAT needs HOLD");
                    if keep::may_hide_takeover(record.state, hold_ms, horizon(view), view.now()) {
                        return Ok(Decision::reply(word("pending")).counted(IdemMetric::Pending));
                    }
                    return put_kept(call, args, kept, view);
                }
                view.depend_on_hold_end(since_ms);
                Decision::reply(abandoned(call, record.owner, since_ms)).counted(IdemMetric::Abandoned)
            }
        },
    )
}

/// The reply `acquired`. FENCE adds the fencing token of `time`.
#[inline(always)]
fn acquired<'c: 'k, 'k>(
    call: Call<'c>,
    args: &Arguments<'c>,
    time: UnixMs,
    view: &View<'k>,
) -> Result<Reply<'k>, Text> {
    if !args.options.has_fence {
        return Ok(word("acquired"));
    }
    let token = fencing_token(view.slot_version(args.key), time.get());
    let token = token.map_err(|error| format!("ERR {error}"))?;
    let token = call.scratch.digits(token.cast_signed());
    Ok(Reply::bulks(&[b"acquired", token]))
}

fn abandoned<'c: 'k, 'k>(call: Call<'c>, owner: &'k [u8], since_ms: u64) -> Reply<'k> {
    Reply::bulks(&[b"abandoned", owner, call.scratch.digits(since_ms.cast_signed())])
}

fn word<'k>(word: &'static str) -> Reply<'k> {
    Reply::bulks(&[word.as_bytes()])
}
