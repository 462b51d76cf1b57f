//! The rules of KEEP and AGE: the server never grants an operation again because it has forgotten it.
//!
//! A missing record means either "never seen" or "forgotten". Three things tell them apart:
//!
//! * A *kept* record does not expire while it is pending. Its TTL counts from COMPLETE or ABORT.
//! * A BEGIN with AGE is *in doubt* if a record of its operation can have expired or been lost. It then writes a
//!   *forgotten* record, which callers see as `abandoned` and resolve as usual.
//! * ABORT of an abandoned kept record leaves a *released* record. It is the proof that a resolver has allowed another
//!   run, so it lifts the doubt. It also carries the creation time to the next attempt.
//!
//! SLIDING weakens the first rule for callers that give up, as HTTP clients do. Such a record expires, but only after its
//! retries have ended: each one [postpones](postpone) the deadline.
//!
//! A forgotten record stands for a doubt, and not for an attempt. If the operator lowers the horizon, the next BEGIN
//! therefore [judges it again](judge_again).
//!
//! ```text
//!                  BEGIN ──▶ kept ───────┬─ COMPLETE ────────────▶ completed ── TTL ──▶ missing
//! missing or ───┤                        ├─ ABORT after the hold ▶ released ─── TTL ──▶ missing
//! released         in doubt ▶ forgotten ─┴─ ABORT within it ─────▶ missing, or released if it replaced one
//! ```
//!
//! [`transition`](super::transition) decides whether an action applies. The functions here decide what it writes.

use super::{IdemRecord, IdemState, Kept, Origin, TOKEN_BYTES_MAX};
use crate::{Deadline, UnixMs};

/// The highest AGE, in milliseconds; the lowest is 0.
pub const AGE_MS_MAX: u64 = UnixMs::MAX.get();

/// The owner of a forgotten record ends with these bytes.
pub const FORGOTTEN_SUFFIX: &[u8] = b"-forgotten";

/// A sliding record outlasts its last retry by this time, or by its TTL if that is longer.
pub const IDLE_MS_MIN: u64 = 7 * 86_400_000;

/// A sliding deadline is this much later than it must be, so that retries write at most this often.
pub const SLIDE_MS: u64 = 3_600_000;

/// The arguments of a BEGIN with KEEP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptBegin<'a> {
    /// Identifies the request.
    pub fingerprint: &'a [u8],
    /// The retention, at most [`TTL_MS_CEILING`](super::TTL_MS_CEILING).
    pub ttl_ms: u64,
    /// The hold, at most `ttl_ms`.
    pub hold_ms: u64,
    /// The argument of AGE, at most [`AGE_MS_MAX`].
    pub age_ms: Option<u64>,
    /// The command has SLIDING.
    pub is_sliding: bool,
}

/// The record that `begin` writes on a key without a record.
///
/// `released` is the key's live released record. If the result is forgotten, its owner is [`forgotten_owner`], and the
/// reply is that of any other pending record.
pub fn begin(
    begin: KeptBegin<'_>,
    released: Option<IdemRecord<'_>>,
    horizon: Option<UnixMs>,
    now: UnixMs,
) -> Kept {
    let now_ms = now.get();
    let granted = grant(begin, released.and_then(|record| record.state.origin()), now);
    let is_lifted = released.is_some_and(|released| lifts_doubt(released, begin.fingerprint, horizon));
    if is_lifted || !is_in_doubt(begin, horizon, now) {
        return granted;
    }
    // The forgotten worker may have begun just before the horizon, and may still run.
    let lost_hold_until_ms = horizon.map_or(0, |horizon| horizon.get() + begin.hold_ms);
    Kept {
        hold_until_ms: lost_hold_until_ms.max(now_ms),
        is_forgotten: true,
        ..granted
    }
}

/// The deadline with which a BEGIN at `now` writes `kept`.
#[inline]
pub fn deadline(kept: Kept, now: UnixMs) -> Deadline {
    if kept.is_forgotten {
        // The record may expire, because the next BEGIN finds the doubt again. A replayed topic thus fills no memory for good.
        Deadline::at(now.get() + kept.ttl_ms)
    } else if kept.is_sliding {
        Deadline::at(now.get() + kept.ttl_ms.max(IDLE_MS_MIN) + SLIDE_MS)
    } else {
        Deadline::KEPT
    }
}

/// The new deadline of a pending record with `state` that a retry has found at `now`, or `None` if the old one is late enough.
#[inline]
pub fn postpone(state: IdemState, old: Deadline, now: UnixMs) -> Option<Deadline> {
    let new = deadline(state.kept().filter(|_| state.slides())?, now);
    (new.get() - SLIDE_MS > old.get()).then_some(new)
}

/// The record with which a BEGIN with REPEAT replaces an abandoned one, or `None` if the operation has reached the age `repeat_ms`.
///
/// ABORT and a new BEGIN cannot do this safely. A caller that stops between them leaves a released record, which lets the
/// operation run at any age.
pub fn repeat(begin: KeptBegin<'_>, repeat_ms: u64, abandoned: IdemState, now: UnixMs) -> Option<Kept> {
    let granted = grant(begin, abandoned.origin(), now);
    let age_ms = now.get() - granted.origin.created_ms;
    (age_ms < repeat_ms).then_some(Kept {
        replaces_released: true,
        ..granted
    })
}

/// Whether a REPEAT must wait, because the server may have lost an attempt that has already taken `abandoned` over.
///
/// That worker may have begun just before the horizon. Beside it, a second one could miss its charge at a provider without keys.
pub fn may_hide_takeover(abandoned: IdemState, hold_ms: u64, horizon: Option<UnixMs>, now: UnixMs) -> bool {
    horizon.is_some_and(|horizon| {
        let is_recent = abandoned
            .origin()
            .is_some_and(|origin| origin.begun_ms >= horizon.get());
        !is_recent && now.get() < horizon.get() + hold_ms
    })
}

/// The record with which `begin` replaces one with its fingerprint and `state`, if that is forgotten and its doubt has ended.
///
/// The stored age counts as well as the command's. A redelivery that looks younger must not end a doubt.
pub fn judge_again(
    begin: KeptBegin<'_>,
    state: IdemState,
    horizon: Option<UnixMs>,
    now: UnixMs,
) -> Option<Kept> {
    let forgotten = state.kept().filter(|kept| kept.is_forgotten)?;
    let stored = KeptBegin {
        ttl_ms: forgotten.ttl_ms.min(begin.ttl_ms),
        age_ms: Some(now.get().saturating_sub(forgotten.origin.created_ms)),
        ..begin
    };
    let has_ended =
        begin.age_ms.is_some() && !is_in_doubt(begin, horizon, now) && !is_in_doubt(stored, horizon, now);
    has_ended.then(|| grant(begin, Some(forgotten.origin), now))
}

/// `earlier` has the times of the operation's previous attempt.
fn grant(begin: KeptBegin<'_>, earlier: Option<Origin>, now: UnixMs) -> Kept {
    let now_ms = now.get();
    let created_ms = now_ms.saturating_sub(begin.age_ms.unwrap_or(0));
    Kept {
        hold_until_ms: now_ms + begin.hold_ms,
        ttl_ms: begin.ttl_ms,
        origin: Origin {
            begun_ms: now_ms,
            created_ms: earlier.map_or(created_ms, |earlier| earlier.created_ms.min(created_ms)),
        },
        replaces_released: earlier.is_some(),
        is_forgotten: false,
        is_sliding: begin.is_sliding,
    }
}

/// Whether a record of the operation can have expired, or can have been lost.
fn is_in_doubt(begin: KeptBegin<'_>, horizon: Option<UnixMs>, now: UnixMs) -> bool {
    begin.age_ms.is_some_and(|age_ms| {
        // The last tenth of the retention allows for the error of the age.
        let may_have_expired = age_ms * 10 > begin.ttl_ms * 9;
        let created_ms = now.get().saturating_sub(age_ms);
        may_have_expired || horizon.is_some_and(|horizon| created_ms < horizon.get())
    })
}

/// A release from before the horizon proves nothing: the attempt that it allowed may be among the lost records.
fn lifts_doubt(released: IdemRecord<'_>, fingerprint: &[u8], horizon: Option<UnixMs>) -> bool {
    let is_recent = |origin: Origin| horizon.is_none_or(|horizon| origin.begun_ms >= horizon.get());
    released.fingerprint == fingerprint && released.state.origin().is_some_and(is_recent)
}

/// The owner of the record that a BEGIN of `owner` writes in doubt.
///
/// The caller gives its token back with ABORT after a lost reply. That ABORT must not count as a resolver's decision.
pub fn forgotten_owner(owner: &[u8]) -> Vec<u8> {
    let stem = &owner[..owner.len().min(TOKEN_BYTES_MAX - FORGOTTEN_SUFFIX.len())];
    [stem, FORGOTTEN_SUFFIX].concat()
}

/// Whether `owner` equals its own [`forgotten_owner`]. A BEGIN with AGE must refuse it.
pub fn is_own_forgotten_owner(owner: &[u8]) -> bool {
    owner.len() == TOKEN_BYTES_MAX && owner.ends_with(FORGOTTEN_SUFFIX)
}

/// The deadline of the completed record that replaces a pending one with `state` and `deadline`.
#[inline]
pub fn completed_deadline(state: IdemState, deadline: Deadline, now: UnixMs) -> Deadline {
    state
        .kept()
        .map_or(deadline, |kept| Deadline::at(now.get() + kept.ttl_ms))
}

/// The state and the deadline that ABORT logs for a pending record with `state` and `deadline`.
pub fn abort(state: IdemState, deadline: Deadline, now: UnixMs) -> (IdemState, Deadline) {
    match state.kept() {
        Some(kept) if kept.replaces_released || now.get() >= kept.hold_until_ms => (
            IdemState::Released(kept.origin),
            Deadline::at(now.get() + kept.ttl_ms),
        ),
        _ => (IdemState::Aborted, deadline),
    }
}
