//! The options and the reply types of IDEM.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use idem_protocol::idem::keep::FORGOTTEN_SUFFIX;

use crate::label::Label;

/// The options of `IDEM key BEGIN`. The default has none, so start from it and set the fields that you need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BeginOptions {
    /// `HOLD`: how long the work may take, 1 ms to the ttl. Only a BEGIN with a hold can get [`Begin::Abandoned`].
    pub hold: Option<Duration>,
    /// `KEEP`: the record does not expire while it is pending, and the ttl counts from COMPLETE. Needs `hold`.
    pub keep: bool,
    /// `SLIDING`: the kept record expires after seven days without a retry, or after the ttl if that is longer. Needs `keep`.
    pub sliding: bool,
    /// `AGE`: the time since the operation was created, below 2^48 ms and rounded down to whole milliseconds. Needs `keep`.
    ///
    /// If the server has no record but may have had one, it answers as for an earlier attempt; see [`Abandoned::is_forgotten`].
    pub age: Option<Duration>,
    /// `REPEAT`: acquires an abandoned record while its operation is younger than this. Needs `keep`. It is at least 1 ms, and
    /// 2^48 − 1 ms stands for any longer time. Never send ABORT for such an attempt, because an earlier one may have had its effect.
    pub repeat: Option<Duration>,
    /// `RETRYABLE`: the record's owner gets [`Begin::Acquired`] again until its hold ends. Set it only before the work
    /// has begun, and never after ABORT with the same owner.
    pub retryable: bool,
    /// `FENCE`: [`Begin::Acquired`] has a fencing token.
    pub fence: bool,
    /// `NAME` and `NOTE`. An empty name is sent too, so that a server without names refuses every BEGIN alike.
    pub label: Label,
}

impl From<Option<Duration>> for BeginOptions {
    /// Sets only the hold.
    fn from(hold: Option<Duration>) -> BeginOptions {
        BeginOptions {
            hold,
            ..BeginOptions::default()
        }
    }
}

/// The reply to `IDEM key BEGIN`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the work may run only after `Acquired`"]
#[non_exhaustive]
pub enum Begin {
    /// The caller owns the record. It should run the work and then send COMPLETE.
    #[non_exhaustive]
    Acquired {
        /// With [`BeginOptions::fence`], the fencing token: below 2^63, and never lower than an earlier one of this key. It
        /// is higher if the earlier attempt's hold or record had ended.
        fence: Option<u64>,
    },
    /// An earlier attempt has not completed. The caller must not run the work.
    Pending,
    /// An earlier attempt did not complete within its hold. Only a BEGIN with HOLD gets this reply.
    Abandoned(Abandoned),
    /// The key was used with a different fingerprint.
    Conflict,
    /// The operation has completed with this result, which may be empty.
    Completed(Vec<u8>),
}

impl Begin {
    /// Creates [`Begin::Acquired`], for a custom [`Store`](crate::Store).
    pub const fn acquired(fence: Option<u64>) -> Begin {
        Begin::Acquired { fence }
    }
}

/// A pending record whose hold has ended. Its work may have taken effect.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Abandoned {
    /// The owner token that COMPLETE or ABORT needs to resolve the record.
    pub owner: Vec<u8>,
    /// The end of the hold, by the server's clock.
    pub since: SystemTime,
}

impl Abandoned {
    /// Creates the reply of a custom [`Store`](crate::Store). Returns `None` if the platform cannot represent the time.
    pub fn new(owner: Vec<u8>, hold_until_ms: u64) -> Option<Abandoned> {
        let since = UNIX_EPOCH.checked_add(Duration::from_millis(hold_until_ms))?;
        Some(Abandoned { owner, since })
    }

    /// Whether the server has no record of an attempt, but cannot rule one out. The operation is older than nine tenths of
    /// its retention, or older than the server's horizon, before which the log may be incomplete.
    pub fn is_forgotten(&self) -> bool {
        self.owner.ends_with(FORGOTTEN_SUFFIX)
    }
}

/// Omits the owner token, because it allows completing the record.
impl fmt::Debug for Abandoned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Abandoned")
            .field("since", &self.since)
            .field("forgotten", &self.is_forgotten())
            .finish_non_exhaustive()
    }
}

/// The reply to `IDEM key INSPECT` for a live record.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Inspection {
    /// Pending or completed.
    pub state: State,
    /// The fingerprint from BEGIN: 1 to 128 bytes.
    pub fingerprint: Vec<u8>,
    /// The owner token from BEGIN: 1 to 128 bytes.
    pub owner: Vec<u8>,
    /// The expiry time in Unix milliseconds, by the server's clock. A kept record has 2^48 − 1, unless it is sliding or forgotten.
    pub deadline_ms: u64,
    /// The time until expiry, in whole milliseconds.
    pub ttl: Duration,
    /// The length of the stored result; 0 while the record is pending.
    pub result_bytes: u64,
    /// The end of the hold in Unix milliseconds, if the record is pending and has a hold.
    pub hold_until_ms: Option<u64>,
    /// The operation's creation time in Unix milliseconds, by the server's clock, if the record is pending and was begun with KEEP.
    pub created_ms: Option<u64>,
    /// The name of a pending record, or empty. Any client can write any bytes here.
    pub name: Vec<u8>,
    /// The whole note of a pending record, with its trace id, or empty. Any client can write any bytes here.
    pub note: Vec<u8>,
}

impl Inspection {
    /// Creates the reply of a custom [`Store`](crate::Store), which can then set the other fields. They are zero, empty or `None`.
    pub fn new(state: State, fingerprint: Vec<u8>, owner: Vec<u8>) -> Inspection {
        Inspection {
            state,
            fingerprint,
            owner,
            deadline_ms: 0,
            ttl: Duration::ZERO,
            result_bytes: 0,
            hold_until_ms: None,
            created_ms: None,
            name: Vec::new(),
            note: Vec::new(),
        }
    }
}

/// Omits the owner token, because it allows completing the record.
impl fmt::Debug for Inspection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inspection")
            .field("state", &self.state)
            .field("deadline_ms", &self.deadline_ms)
            .field("ttl", &self.ttl)
            .field("result_bytes", &self.result_bytes)
            .field("hold_until_ms", &self.hold_until_ms)
            .field("created_ms", &self.created_ms)
            .field("name", &String::from_utf8_lossy(&self.name))
            .finish_non_exhaustive()
    }
}

/// The state of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// The operation was acquired and has no result yet.
    Pending,
    /// The result is stored.
    Completed,
}
