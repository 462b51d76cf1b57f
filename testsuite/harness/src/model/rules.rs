//! What each command does to its key, as `docs/reference/idem.md` and `commands.md` specify it.

use super::command::{
    Action, Attempt, Begin, Command, DISTANT_PAST_MS, FAR_FUTURE_MS, Label, MERGED_TTL_MS, Payload,
};
use super::expected::Expected;
use super::record::{Kept, Key, Origin, Pending, Phase, Record, Source, Stored};
use super::time::{Moment, Now};
use super::workload::Keys;

const AT_LIMIT: Expected = Expected::Error("OOM the key prefix");
const FORGOTTEN_SUFFIX: &str = "-forgotten";
const HOUR_MS: u64 = 3_600_000;
const WEEK_MS: u64 = 7 * 24 * HOUR_MS;

/// Changes `key` as a correct server would, and returns its reply.
pub(super) fn execute(key: &mut Key, command: &Command, now: &mut Now<'_>) -> Expected {
    match (&command.action, &mut key.stored) {
        (Action::Set(value, deadline_ms), stored) => {
            *stored = Stored::Text(value.clone(), *deadline_ms);
            Expected::Ok
        }
        (Action::Get, _) => Expected::Value,
        (Action::ExpireTime, _) => Expected::Deadline,
        (Action::Delete, stored) => Expected::flag(std::mem::take(stored) != Stored::Nothing),
        (Action::Prolong(ms), stored) => Expected::flag(prolong(stored, *ms, now)),
        (Action::Horizon, _) => unreachable!("the judge reads the horizon itself"),
        (Action::Merge { .. }, Stored::Text(..)) => Expected::words(&["differs"]),
        (_, Stored::Text(..)) => Expected::Error("WRONGTYPE"),
        (Action::Inspect, _) => Expected::Inspection,
        (Action::Begin(attempt, args), Stored::Nothing) => {
            if meets_limit(&command.key, now) {
                return AT_LIMIT;
            }
            acquire(key, attempt, *args, None, now)
        }
        (Action::Begin(attempt, args), Stored::Record(record)) => {
            let record = record.clone();
            if has_doubt_ended(&record, attempt, *args, now) {
                if meets_limit(&command.key, now) {
                    return AT_LIMIT;
                }
                return store_grant(key, attempt, *args, grant(*args, record.origin(), now), now);
            }
            begin_again(key, attempt, *args, record, now)
        }
        (Action::Complete(attempt, result), stored) => Expected::flag(complete(stored, attempt, result, now)),
        (Action::Abort(attempt), _) => Expected::flag(abort(key, attempt, now)),
        (Action::ExtendHold(attempt, ms), _) => Expected::flag(extend_hold(key, attempt, *ms, now)),
        (Action::ExtendTtl(attempt, ms), stored) => Expected::flag(extend_ttl(stored, attempt, *ms, now)),
        (
            Action::Merge {
                attempt,
                result,
                supersede,
            },
            stored,
        ) => merge(stored, attempt, result.as_ref(), supersede.as_deref(), now),
    }
}

/// A prefix's limit may refuse any new operation.
fn meets_limit(key: &str, now: &mut Now<'_>) -> bool {
    key.starts_with(Keys::Limited.prefix()) && now.choices.either()
}

/// Precedes each command.
pub(super) fn expire(key: &mut Key, now: &mut Now<'_>) {
    if let Stored::Record(record) = &mut key.stored
        && let Some(deadline) = &mut record.deadline
        && now.has_passed(deadline)
    {
        key.stored = Stored::Nothing;
        key.has_grant_ended = true;
    }
}

/// BEGIN on a key that has no record, or the `released` one.
fn acquire(
    key: &mut Key,
    attempt: &Attempt,
    args: Begin,
    released: Option<&Record>,
    now: &mut Now<'_>,
) -> Expected {
    let mut pending = grant(args, released.and_then(Record::origin), now);
    // A release from before the horizon proves nothing, because the attempt that it has allowed may be lost.
    let is_lifted = released
        .filter(|released| released.attempt.fingerprint == attempt.fingerprint)
        .and_then(Record::origin)
        .is_some_and(|origin| now.has_reached(origin.begun, now.horizon));
    if is_lifted || !is_in_doubt(args, now) {
        return store_grant(key, attempt, args, pending, now);
    }
    let mut hold = now.after_horizon(args.hold_ms.expect("AGE needs HOLD"));
    let reply = match now.has_passed(&mut hold) {
        true => Expected::Abandoned,
        false => Expected::words(&["pending"]),
    };
    pending.source = Source::Doubt;
    pending.hold = Some(hold);
    key.stored = Stored::Record(Record {
        attempt: Attempt {
            fingerprint: attempt.fingerprint.clone(),
            owner: format!("{:.118}{FORGOTTEN_SUFFIX}", attempt.owner),
        },
        phase: Phase::Pending(pending),
        deadline: Some(now.after(args.ttl_ms)),
    });
    reply
}

/// The pending record of a BEGIN. A kept one inherits the creation time of the `earlier` attempt.
fn grant(args: Begin, earlier: Option<Origin>, now: &Now<'_>) -> Pending {
    let created = now.ago(args.age_ms.unwrap_or(0));
    let kept = Kept {
        ttl_ms: args.ttl_ms,
        origin: Origin {
            begun: now.span,
            created: earlier.map_or(created, |earlier| earlier.created.earlier(created)),
        },
        is_successor: earlier.is_some(),
        is_sliding: args.is_sliding,
    };
    Pending {
        source: Source::Grant,
        hold: args.hold_ms.map(|hold_ms| now.after(hold_ms)),
        kept: args.has_keep.then_some(kept),
        label: args.label,
    }
}

/// How long a sliding record with this TTL outlasts a retry, at least.
fn idle_ms(ttl_ms: u64) -> u64 {
    ttl_ms.max(WEEK_MS)
}

/// A retry moves a sliding deadline, once the spare hour of the old one is used up.
fn postpone(pending: &Pending, deadline: &mut Option<Moment>, now: &mut Now<'_>) {
    if let (Source::Grant, Some(kept), Some(deadline)) = (pending.source, pending.kept, deadline)
        && kept.is_sliding
        && now.has_reached(now.span.plus(idle_ms(kept.ttl_ms) - 1), deadline.span)
    {
        *deadline = now.after(idle_ms(kept.ttl_ms) + HOUR_MS);
    }
}

fn store_grant(key: &mut Key, attempt: &Attempt, args: Begin, pending: Pending, now: &Now<'_>) -> Expected {
    key.stored = Stored::Record(Record {
        attempt: attempt.clone(),
        phase: Phase::Pending(pending),
        deadline: match (args.has_keep, args.is_sliding) {
            (false, _) => Some(now.after(args.ttl_ms)),
            (true, true) => Some(now.after(idle_ms(args.ttl_ms) + HOUR_MS)),
            (true, false) => None,
        },
    });
    Expected::Acquired(args)
}

fn is_in_doubt(args: Begin, now: &mut Now<'_>) -> bool {
    match args.age_ms {
        // The horizon is never in the future.
        None | Some(0) => false,
        Some(age_ms) if age_ms * 10 > args.ttl_ms * 9 => true,
        Some(age_ms) => !now.has_reached(now.span.minus(age_ms), now.horizon),
    }
}

/// BEGIN on a key that has `record`.
fn begin_again(
    key: &mut Key,
    attempt: &Attempt,
    args: Begin,
    mut record: Record,
    now: &mut Now<'_>,
) -> Expected {
    let origin = record.origin();
    let pending = match &mut record.phase {
        Phase::Released(_) => return acquire(key, attempt, args, Some(&record), now),
        _ if record.attempt.fingerprint != attempt.fingerprint => return Expected::words(&["conflict"]),
        Phase::Completed(result) => return Expected::Completed(result.clone()),
        Phase::Pending(pending) => pending,
    };
    postpone(pending, &mut record.deadline, now);
    let is_retry = args.is_retryable && pending.source != Source::Doubt && record.attempt == *attempt;
    // Only these two kinds of BEGIN learn whether the hold has ended.
    let asks = is_retry || args.hold_ms.is_some();
    let has_ended = asks && has_hold_ended(pending, now);
    key.has_grant_ended |= has_ended && pending.source == Source::Grant;
    key.stored = Stored::Record(record);
    match (has_ended, args.hold_ms) {
        (false, _) if is_retry => Expected::Acquired(args),
        (false, _) | (true, None) => Expected::words(&["pending"]),
        (true, Some(hold_ms)) => repeat(key, attempt, args, hold_ms, origin, now),
    }
}

/// Whether a BEGIN may replace a forgotten record, because neither the command's age nor the record's is in doubt.
fn has_doubt_ended(record: &Record, attempt: &Attempt, args: Begin, now: &mut Now<'_>) -> bool {
    let Phase::Pending(Pending {
        source: Source::Doubt,
        kept: Some(kept),
        ..
    }) = record.phase
    else {
        return false;
    };
    let created = kept.origin.created;
    let age_ms_max = kept.ttl_ms.min(args.ttl_ms) * 9 / 10;
    record.attempt.fingerprint == attempt.fingerprint
        && args.age_ms.is_some()
        && !is_in_doubt(args, now)
        && !now.has_age(created, age_ms_max + 1)
        && now.has_reached(created.span, now.horizon)
}

/// BEGIN with HOLD on an abandoned record with `origin`.
fn repeat(
    key: &mut Key,
    attempt: &Attempt,
    args: Begin,
    hold_ms: u64,
    origin: Option<Origin>,
    now: &mut Now<'_>,
) -> Expected {
    let Some(repeat_ms) = args.repeat_ms else {
        return Expected::Abandoned;
    };
    let mut pending = grant(args, origin, now);
    let kept = pending.kept.as_mut().expect("REPEAT needs KEEP");
    if now.has_age(kept.origin.created, repeat_ms) {
        return Expected::Abandoned;
    }
    // A lost successor of an attempt from before the horizon may still run.
    let is_recent = origin.is_some_and(|origin| now.has_reached(origin.begun, now.horizon));
    if !is_recent && !now.has_reached(now.span, now.horizon.plus(hold_ms)) {
        return Expected::words(&["pending"]);
    }
    kept.is_successor = true;
    store_grant(key, attempt, args, pending, now)
}

/// The record of `attempt`, if it is pending.
fn pending_of<'a>(
    stored: &'a mut Stored,
    attempt: &Attempt,
) -> Option<(&'a mut Pending, &'a mut Option<Moment>)> {
    match stored {
        Stored::Record(Record {
            attempt: own,
            phase: Phase::Pending(pending),
            deadline,
        }) if own == attempt => Some((pending, deadline)),
        _ => None,
    }
}

fn has_hold_ended(pending: &mut Pending, now: &mut Now<'_>) -> bool {
    pending.hold.as_mut().is_some_and(|hold| now.has_passed(hold))
}

fn complete(stored: &mut Stored, attempt: &Attempt, result: &Payload, now: &Now<'_>) -> bool {
    let completed = Phase::Completed(result.clone());
    let Some((pending, deadline)) = pending_of(stored, attempt) else {
        return matches!(stored, Stored::Record(record) if record.attempt == *attempt && record.phase == completed);
    };
    *stored = Stored::Record(Record {
        attempt: attempt.clone(),
        phase: completed,
        deadline: pending.kept.map(|kept| now.after(kept.ttl_ms)).or(*deadline),
    });
    true
}

fn abort(key: &mut Key, attempt: &Attempt, now: &mut Now<'_>) -> bool {
    let Some((pending, _)) = pending_of(&mut key.stored, attempt) else {
        return false;
    };
    let has_ended = has_hold_ended(pending, now);
    key.has_grant_ended |= has_ended && pending.source == Source::Grant;
    key.stored = match pending.kept {
        Some(kept) if kept.is_successor || has_ended => Stored::Record(Record {
            attempt: attempt.clone(),
            phase: Phase::Released(kept.origin),
            deadline: Some(now.after(kept.ttl_ms)),
        }),
        _ => Stored::Nothing,
    };
    true
}

fn extend_hold(key: &mut Key, attempt: &Attempt, hold_ms: u64, now: &mut Now<'_>) -> bool {
    let Some((pending, deadline)) = pending_of(&mut key.stored, attempt) else {
        return false;
    };
    if has_hold_ended(pending, now) {
        key.has_grant_ended |= pending.source == Source::Grant;
        return false;
    }
    if deadline.is_some_and(|deadline| now.has_reached(now.span.plus(hold_ms - 1), deadline.span)) {
        return false;
    }
    pending.hold = pending.hold.map(|hold| hold.later(now.after(hold_ms)));
    true
}

fn extend_ttl(stored: &mut Stored, attempt: &Attempt, ttl_ms: u64, now: &Now<'_>) -> bool {
    let Some((pending, deadline)) = pending_of(stored, attempt) else {
        return false;
    };
    if pending.kept.is_none() {
        *deadline = deadline.map(|deadline| deadline.later(now.after(ttl_ms)));
    }
    true
}

/// The deadlines of strings lie decades ahead, so only an IDEM record can get a later one.
fn prolong(stored: &mut Stored, ttl_ms: u64, now: &mut Now<'_>) -> bool {
    let Stored::Record(Record {
        deadline: Some(deadline),
        ..
    }) = stored
    else {
        return false;
    };
    let is_later = now.has_reached(now.span.plus(ttl_ms - 1), deadline.span);
    if is_later {
        *deadline = now.after(ttl_ms);
    }
    is_later
}

fn merge(
    stored: &mut Stored,
    offered: &Attempt,
    result: Option<&Payload>,
    supersede: Option<&str>,
    now: &mut Now<'_>,
) -> Expected {
    let mut is_successor = false;
    if let Stored::Record(record) = stored {
        let is_same_owner = record.attempt.owner == offered.owner;
        let describe = |outcome| {
            let Attempt { fingerprint, owner } = &record.attempt;
            Expected::words(&[outcome, record.state(), fingerprint, owner])
        };
        let unchanged = Expected::words(&["unchanged"]);
        match (&record.phase, result) {
            (Phase::Released(_), None) if is_same_owner => return unchanged,
            _ if record.is_released() || record.is_forgotten() => is_successor = true,
            _ if record.attempt.fingerprint != offered.fingerprint => return describe("differs"),
            (Phase::Pending(_), Some(_)) if is_same_owner || supersede == Some(&record.attempt.owner) => {}
            (Phase::Pending(_), Some(_)) => return describe("contested"),
            (Phase::Completed(_), Some(_))
                if is_same_owner
                    && supersede == Some(&offered.owner)
                    && (!record.deadline.is_some_and(Moment::is_distant) || now.has_moved_earlier()) =>
            {
                record.deadline = Some(Moment::distant(FAR_FUTURE_MS, false));
                return Expected::words(&["stored"]);
            }
            _ if is_same_owner => return unchanged,
            (Phase::Completed(_), _) if record.attempt.owner.ends_with(FORGOTTEN_SUFFIX) => return unchanged,
            _ => return describe("differs"),
        }
    }
    let long_ago = Moment::distant(DISTANT_PAST_MS, true);
    let abandoned = Pending {
        source: Source::Merge,
        hold: Some(long_ago),
        kept: Some(Kept {
            ttl_ms: MERGED_TTL_MS,
            origin: Origin {
                begun: long_ago.span,
                created: long_ago,
            },
            is_successor,
            is_sliding: false,
        }),
        label: Label::default(),
    };
    *stored = Stored::Record(Record {
        attempt: offered.clone(),
        phase: result.map_or(Phase::Pending(abandoned), |result| {
            Phase::Completed(result.clone())
        }),
        deadline: result.map(|_| Moment::distant(FAR_FUTURE_MS, false)),
    });
    Expected::words(&["stored"])
}
