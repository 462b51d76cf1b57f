//! `IDEM key BEGIN fingerprint owner ttl_ms [HOLD hold_ms [KEEP [AGE age_ms] [REPEAT repeat_ms]]] [RETRYABLE] [FENCE]`.

use idem_protocol::command::errors::{self, Text};
use idem_protocol::idem::keep::{self, KeptBegin};
use idem_protocol::idem::transition::{self, Begin, BeginFlags, Pending};
use idem_protocol::idem::{IdemRecord, IdemState, Kept, NEW_KEY_BYTES_MAX, fencing_token};
use idem_protocol::resp::encode::Reply;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, UnixMs};

use super::call::{Call, Decided};
use super::idem_args::{duration_ms, tokens};
use crate::counters::IdemMetric;
use crate::decision::Decision;
use crate::prefixes::KeyPrefix;
use crate::view::View;

/// The index of the first option, and the number of arguments with all options.
const FIRST_OPTION: usize = 6;
const ARGUMENTS_MAX: usize = 15;

#[derive(Clone, Copy, Default)]
struct Options {
    hold_ms: Option<u64>,
    age_ms: Option<u64>,
    repeat_ms: Option<u64>,
    has_keep: bool,
    has_fence: bool,
    is_retryable: bool,
}

#[derive(Clone, Copy)]
struct Arguments<'c> {
    key: &'c [u8],
    fingerprint: &'c [u8],
    owner: &'c [u8],
    ttl_ms: u64,
    options: Options,
}

pub(super) fn decide<'c: 'k, 'k>(call: Call<'c>, view: &mut View<'k>) -> Decided<'c, 'k> {
    let args = Arguments::parse(call, view)?;
    let live = view.idem(call.db, args.key)?.map(|(record, _)| record);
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
                let (kept, deadline) = keep::begin(begin, live, horizon(view), view.now());
                if is_new && let Some(refusal) = refuse_at_limit(args.key, kept.is_forgotten, view) {
                    return Ok(refusal);
                }
                put_kept(call, args, (kept, deadline), view)?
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
        Begin::Pending => answer_pending(call, args, live.expect("only a live record is pending"), view)?,
        Begin::Completed { result } => {
            Decision::reply(Reply::bulks(&[b"completed", result])).counted(IdemMetric::Replayed)
        }
    })
}

fn horizon(view: &mut View<'_>) -> Option<UnixMs> {
    view.horizon().map(|horizon| horizon.time)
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
    args: Arguments<'c>,
    (kept, deadline): (Kept, Deadline),
    view: &mut View<'k>,
) -> Decided<'c, 'k> {
    let now = view.now();
    let state = IdemState::Kept(kept);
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
    args: Arguments<'c>,
    record: IdemRecord<'k>,
    view: &mut View<'k>,
) -> Decided<'c, 'k> {
    if record.state.is_forgotten()
        && let Some(begin) = args.kept()
        && let Some(kept) = keep::judge_again(begin, record.state, horizon(view), view.now())
    {
        return match refuse_at_limit(args.key, false, view) {
            Some(refusal) => Ok(refusal),
            None => put_kept(call, args, (kept, Deadline::KEPT), view),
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
                    return put_kept(call, args, (kept, Deadline::KEPT), view);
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
    args: Arguments<'c>,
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

impl<'c> Arguments<'c> {
    #[inline(always)]
    fn parse(call: Call<'c>, view: &View<'_>) -> Result<Self, Text> {
        let (key, fingerprint, owner) = tokens(call)?;
        let ttl_ms = duration_ms(call, 5, "ttl_ms", view)?;
        let options = Options::parse(call, ttl_ms)?;
        if options.age_ms.is_some() && keep::is_own_forgotten_owner(owner) {
            return Err("ERR with AGE, an owner that ends with -forgotten must have 1 to 127 bytes".into());
        }
        Ok(Arguments {
            key,
            fingerprint,
            owner,
            ttl_ms,
            options,
        })
    }

    #[inline(always)]
    fn kept(self) -> Option<KeptBegin<'c>> {
        let hold_ms = self.options.hold_ms.filter(|_| self.options.has_keep)?;
        Some(KeptBegin {
            fingerprint: self.fingerprint,
            ttl_ms: self.ttl_ms,
            hold_ms,
            age_ms: self.options.age_ms,
        })
    }

    /// The record that replaces an abandoned one, if REPEAT allows that.
    fn repeat(self, abandoned: IdemState, now: UnixMs) -> Option<Kept> {
        keep::repeat(self.kept()?, self.options.repeat_ms?, abandoned, now)
    }

    #[inline(always)]
    fn put(self, state: IdemState, owner: &'c [u8], deadline: Deadline) -> Record<'c> {
        Record::IdempotencyPut {
            key: self.key,
            deadline,
            record: IdemRecord {
                state,
                fingerprint: self.fingerprint,
                owner,
                result: &[],
            },
            is_merged: false,
        }
    }
}

impl Options {
    /// Parses the options in any order.
    #[inline(always)]
    fn parse(call: Call<'_>, ttl_ms: u64) -> Result<Options, Text> {
        let mut options = Options::default();
        let count = call.args.len();
        if count > ARGUMENTS_MAX {
            return Err(errors::wrong_arguments(call.name()));
        }
        let mut indexes = FIRST_OPTION..count;
        while let Some(at) = indexes.next() {
            let is = |name: &[u8]| call.arg(at).eq_ignore_ascii_case(name);
            let mut value_at = || indexes.next().ok_or_else(|| errors::wrong_arguments(call.name()));
            if options.hold_ms.is_none() && is(b"hold") {
                options.hold_ms = Some(call.positive(value_at()?, "hold_ms", ttl_ms)?);
            } else if !options.has_keep && is(b"keep") {
                options.has_keep = true;
            } else if options.age_ms.is_none() && is(b"age") {
                options.age_ms = Some(call.age_ms(value_at()?)?);
            } else if options.repeat_ms.is_none() && is(b"repeat") {
                options.repeat_ms = Some(call.positive(value_at()?, "repeat_ms", keep::AGE_MS_MAX)?);
            } else if !options.is_retryable && is(b"retryable") {
                options.is_retryable = true;
            } else if !options.has_fence && is(b"fence") {
                options.has_fence = true;
            } else {
                return Err(
                    "ERR syntax error: only HOLD hold_ms, KEEP, AGE age_ms, REPEAT repeat_ms, RETRYABLE and FENCE may follow ttl_ms, each once"
                        .into(),
                );
            }
        }
        if options.has_keep && options.hold_ms.is_none() {
            return Err("ERR syntax error: KEEP needs HOLD".into());
        } else if options.age_ms.is_some() && !options.has_keep {
            return Err("ERR syntax error: AGE needs KEEP".into());
        } else if options.repeat_ms.is_some() && !options.has_keep {
            return Err("ERR syntax error: REPEAT needs KEEP".into());
        }
        Ok(options)
    }
}
