//! The state machine of an IDEM record: one pure function per writing action.
//!
//! The server, the in-memory test doubles and the log checker share these functions. The caller handles time: it passes
//! the *live* record, or `None` for a missing or expired key. [`keep`](super::keep) has the rules of KEEP and AGE.
//!
//! There is no overwrite, and only REPEAT takes a granted record over. A second BEGIN gets `pending` even with the same owner, because the first
//! one may already have started the work. Only RETRYABLE says that it has not.

use super::{IdemRecord, IdemState};

/// The outcome of BEGIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin<'a> {
    /// The key has no live record, or a released one: write a pending record.
    Acquire,
    /// The record has another fingerprint, in any state.
    Conflict,
    /// A client has acquired the operation and has not completed it. [`pending`] selects the reply.
    Pending,
    /// The operation has completed.
    Completed {
        /// The stored result, possibly empty.
        result: &'a [u8],
    },
}

/// Decides BEGIN from the key's live record.
pub fn begin<'a>(live: Option<IdemRecord<'a>>, fingerprint: &[u8]) -> Begin<'a> {
    match live {
        None => Begin::Acquire,
        Some(record) if record.state.is_released() => Begin::Acquire,
        Some(record) if record.fingerprint != fingerprint => Begin::Conflict,
        Some(IdemRecord {
            state: IdemState::Completed,
            result,
            ..
        }) => Begin::Completed { result },
        // A key never holds an aborted record. Treating one as pending is safe: it cannot run the work twice.
        Some(_) => Begin::Pending,
    }
}

/// The options of BEGIN that change its reply to a pending record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BeginFlags {
    /// The command has HOLD.
    pub has_hold: bool,
    /// The command has RETRYABLE: its owner may have sent it before, and has not begun the work.
    pub is_retryable: bool,
}

/// The reply of a BEGIN that finds a pending record with its fingerprint. The record never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pending {
    /// `pending`
    Running,
    /// `acquired`: the record belongs to this attempt, which has lost the first reply.
    Reacquired,
    /// `abandoned`. The work may have taken effect. The record's owner token still completes or aborts it.
    Abandoned {
        /// The end of the hold, in Unix ms.
        since_ms: u64,
    },
    /// `pending` in place of [`Pending::Reacquired`], because the hold has ended and the command has no HOLD.
    TooLate {
        /// The end of the hold, in Unix ms.
        since_ms: u64,
    },
}

/// Selects the reply after [`Begin::Pending`] at the Unix time `now_ms`.
pub fn pending(record: IdemRecord<'_>, owner: &[u8], flags: BeginFlags, now_ms: u64) -> Pending {
    let was_granted = record.state.is_pending() && !record.state.is_forgotten();
    let is_repeat = flags.is_retryable && was_granted && record.owner == owner;
    match record
        .state
        .hold_until_ms()
        .filter(|until_ms| now_ms >= *until_ms)
    {
        Some(since_ms) if flags.has_hold => Pending::Abandoned { since_ms },
        // Another caller may be resolving the operation.
        Some(since_ms) if is_repeat => Pending::TooLate { since_ms },
        None if is_repeat => Pending::Reacquired,
        _ => Pending::Running,
    }
}

/// The outcome of COMPLETE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Complete {
    /// Write the completed record with its [`completed_deadline`](super::keep::completed_deadline).
    Store,
    /// An identical completion is already stored: reply `1` and write nothing.
    AlreadyStored,
    /// The record is missing, or its fingerprint, owner or result differs: reply `0` and write nothing.
    Refused,
}

/// Decides COMPLETE from the key's live record.
pub fn complete(live: Option<IdemRecord<'_>>, fingerprint: &[u8], owner: &[u8], result: &[u8]) -> Complete {
    match live {
        Some(record) if record.fingerprint == fingerprint && record.owner == owner => match record.state {
            IdemState::Pending | IdemState::Held { .. } | IdemState::Kept(_) => Complete::Store,
            IdemState::Completed if record.result == result => Complete::AlreadyStored,
            IdemState::Completed | IdemState::Aborted | IdemState::Released(_) => Complete::Refused,
        },
        _ => Complete::Refused,
    }
}

/// The outcome of ABORT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abort {
    /// Remove the pending record, or release it, as [`keep::abort`](super::keep::abort) decides.
    Remove,
    /// Reply `0` and write nothing. ABORT never removes a completed result.
    Refused,
}

/// Decides ABORT from the key's live record.
pub fn abort(live: Option<IdemRecord<'_>>, fingerprint: &[u8], owner: &[u8]) -> Abort {
    match live {
        Some(record)
            if record.state.is_pending() && record.fingerprint == fingerprint && record.owner == owner =>
        {
            Abort::Remove
        }
        _ => Abort::Refused,
    }
}

/// The time that EXTEND asks for, in Unix ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// `HOLD`: the end of the hold.
    HoldUntil(u64),
    /// `TTL`: the record's deadline.
    Deadline(u64),
}

/// The outcome of EXTEND.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extend {
    /// Write the pending record again, and reply `1`. One of its two times has grown.
    Store {
        /// The state, with the end of the hold.
        state: IdemState,
        /// The deadline, in Unix ms.
        deadline_ms: u64,
    },
    /// The record already lasts that long, is kept, or has no hold to renew: reply `1` and write nothing.
    Unchanged,
    /// Reply `0` and write nothing. The hold stays ended, because `abandoned` may have revealed the owner to a resolver.
    HoldEnded {
        /// The end of the hold, in Unix ms.
        since_ms: u64,
    },
    /// The attempt has no pending record, or the hold would outlast the record: reply `0` and write nothing.
    Refused,
}

/// Decides EXTEND from the key's live record and its deadline, at the time `now_ms`. All times are Unix ms.
pub fn extend(
    live: Option<(IdemRecord<'_>, u64)>,
    fingerprint: &[u8],
    owner: &[u8],
    extension: Extension,
    now_ms: u64,
) -> Extend {
    let Some((IdemRecord { state, .. }, deadline_ms)) = live.filter(|(record, _)| {
        record.state.is_pending() && record.fingerprint == fingerprint && record.owner == owner
    }) else {
        return Extend::Refused;
    };
    match (extension, state.hold_until_ms()) {
        (Extension::HoldUntil(_), Some(since_ms)) if now_ms >= since_ms => Extend::HoldEnded { since_ms },
        (Extension::HoldUntil(until_ms), _) if until_ms > deadline_ms => Extend::Refused,
        (Extension::HoldUntil(until_ms), Some(old_ms)) if until_ms > old_ms => Extend::Store {
            state: state.with_hold_until(until_ms),
            deadline_ms,
        },
        (Extension::Deadline(new_ms), _) if new_ms > deadline_ms && state.kept().is_none() => Extend::Store {
            state,
            deadline_ms: new_ms,
        },
        _ => Extend::Unchanged,
    }
}
