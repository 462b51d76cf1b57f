//! Sends the commands of an operation, and settles those whose reply is lost.
//!
//! ```text
//! BEGIN ────┬─ reply, error reply, or not sent ─▶ nothing to settle
//!           ├─ reply lost ──────────────────────▶ ABORT until 1; after a 0, again after 1, 3 and 10 s
//!           └─ caller dropped ──────────────────▶ wait for the reply; ABORT if it is `acquired` or lost
//! COMPLETE ─── no reply, or caller dropped ─────▶ the same COMPLETE until a reply
//! ABORT ────── no reply, or caller dropped ─────▶ the same ABORT until a reply
//! ```
//!
//! Invariants
//! * Each BEGIN has a new owner token. A late ABORT therefore cannot remove the record of another attempt.
//! * ABORT never follows COMPLETE.
//! * A command enters the backlog before its caller returns or is dropped, so `idle` cannot miss it.
//! * A call whose commands get replies spawns no task and does not enter the backlog.

mod attempt;
mod backlog;
mod command;
mod repeat;
mod report;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;

pub use attempt::Attempt;
pub(crate) use report::count_outcome;

use crate::error::{Error, ErrorKind};
use crate::outcome::{Abandoned, Begin};
use crate::owner::OwnerToken;
use crate::store::Store;
use crate::validate;
use backlog::Backlog;
use command::Record;
use repeat::Repeater;

/// The arguments of BEGIN, without the owner.
#[derive(Clone, Copy)]
pub struct Operation<'a> {
    /// The full key: at most 16 MiB.
    pub key: &'a [u8],
    /// 1 to 128 bytes.
    pub fingerprint: &'a [u8],
    /// 1 ms to 90 days in whole milliseconds. The server rejects more than its `idem-max-ttl-ms` (default: 7 days).
    pub retention: Duration,
    /// How long the work may take, in whole milliseconds. A hold above the retention is reduced to the retention.
    pub hold: Option<Duration>,
}

/// The result of [`Settler::begin`].
#[derive(Debug)]
#[must_use = "the work may run only after `Acquired`"]
pub enum Admission<S: Store> {
    /// The caller owns the record and should run the work.
    Acquired(Attempt<S>),
    /// An earlier attempt has not completed.
    Pending,
    /// The hold of an earlier attempt has ended; see [`Settler::resolve`].
    Abandoned(Abandoned),
    /// The key was used with a different fingerprint.
    Conflict,
    /// The operation has completed with this result.
    Completed(Vec<u8>),
}

/// The application's decision about an abandoned operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution<T> {
    /// The work took effect. This value becomes its result.
    Completed(T),
    /// The work had no effect, and may run again.
    ///
    /// **ABORT does not stop the old worker.** Choose this only if that worker can no longer act, or if the provider
    /// deduplicates by operation key.
    RunAgain,
    /// The effect is unknown. The operation stays abandoned.
    Unknown,
}

/// Sends BEGIN, COMPLETE and ABORT, so that a lost reply or a dropped future leaves no key pending.
///
/// The executor and the HTTP layer are built on it. Clones share their state. Calls need a tokio runtime with timers.
///
/// A background task repeats each unanswered command until a reply or the record's deadline. While 1,024 operations or
/// 64 MiB wait, [`begin`](Settler::begin) fails. Operations that have already begun are always settled.
#[derive(Clone)]
pub struct Settler<S> {
    repeater: Arc<Repeater<S>>,
}

impl<S> fmt::Debug for Settler<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settler")
            .field("unsettled", &self.unsettled())
            .finish_non_exhaustive()
    }
}

impl<S> Settler<S> {
    /// Creates a settler whose callers wait at most `settle_for` for COMPLETE or ABORT. Opens no connection.
    ///
    /// With `instrumented`, the settler logs failures and reports these `metrics`:
    /// * The gauges `idem_unsettled_operations` and `idem_unsettled_bytes`.
    /// * The counter `idem_settled_total{command, result}`. The unanswered `command` is `begin`, `complete` or `abort`.
    ///   The `result` is `applied`, `no_effect`, `failed` or `expired`.
    pub fn new(store: S, settle_for: Duration, instrumented: bool) -> Settler<S> {
        Settler {
            repeater: Arc::new(Repeater {
                store,
                settle_for,
                backlog: Arc::new(Backlog::new(instrumented)),
            }),
        }
    }

    /// The number of operations that background tasks are settling.
    pub fn unsettled(&self) -> usize {
        self.repeater.backlog.operations()
    }

    /// Waits until no operation is unsettled. Call it at shutdown, after the last call has ended.
    ///
    /// While the store is down, this can take as long as the retention. Wrap it in a timeout.
    pub async fn idle(&self) {
        self.repeater.backlog.empty().await;
    }
}

impl<S: Store> Settler<S> {
    /// Sends BEGIN with a new owner token.
    ///
    /// An unsettled command of this settler may block the key. The call then sends that command and begins once more.
    ///
    /// # Errors
    /// An argument is invalid, too many operations are unsettled ([`ErrorKind::Overloaded`]), BEGIN fails, or its reply
    /// arrives after the hold. The caller must not run the work.
    pub async fn begin(&self, operation: Operation<'_>) -> Result<Admission<S>, Error> {
        // A lookup after BEGIN would miss a command that was settled just after the server replied `pending`.
        let unsettled = self.repeater.backlog.admit(operation.key)?;
        let admission = self.begin_once(operation).await?;
        if unsettled.is_empty() || matches!(admission, Admission::Acquired(_) | Admission::Completed(_)) {
            return Ok(admission);
        }
        let sends = unsettled.iter().map(|command| self.repeater.send_early(command));
        match (try_join_all(sends).await, admission) {
            (Ok(_), _) => self.begin_once(operation).await,
            // A resolver must not replace a result that this process is about to store.
            (Err(_), Admission::Abandoned(_)) => Ok(Admission::Pending),
            (Err(_), admission) => Ok(admission),
        }
    }

    /// Sends COMPLETE or ABORT in the name of the abandoned record's owner. Begins again, unless the result was stored.
    ///
    /// Of several concurrent callers, at most one acquires the operation.
    ///
    /// # Errors
    /// See [`Attempt::complete`], [`Attempt::abort`] and [`Settler::begin`].
    pub async fn resolve(
        &self,
        operation: Operation<'_>,
        abandoned: &Abandoned,
        resolution: Resolution<Bytes>,
    ) -> Result<Admission<S>, Error> {
        let attempt = self.attempt(operation, &abandoned.owner)?;
        match resolution {
            Resolution::Unknown => return Ok(Admission::Abandoned(abandoned.clone())),
            Resolution::Completed(result) => {
                if attempt.complete(result.clone()).await? {
                    return Ok(Admission::Completed(result.into()));
                }
            }
            Resolution::RunAgain => {
                attempt.abort().await?;
            }
        }
        self.begin(operation).await
    }

    async fn begin_once(&self, operation: Operation<'_>) -> Result<Admission<S>, Error> {
        let mut attempt = self.attempt(operation, OwnerToken::random()?.as_bytes())?;
        let hold = operation.hold.map(|hold| hold.min(operation.retention));
        Ok(match attempt.begin(hold).await? {
            // Another caller may already have resolved the record and run the work.
            Begin::Acquired if attempt.has_hold_ended() => {
                // The settler repeats a failed ABORT, and the caller needs the reason below.
                drop(attempt.abort().await);
                let message = "the reply to BEGIN arrived after the hold ended; retry, or use a longer hold";
                return Err(Error::new(ErrorKind::Timeout, message, true));
            }
            Begin::Acquired => Admission::Acquired(attempt),
            Begin::Pending => Admission::Pending,
            Begin::Abandoned(abandoned) => Admission::Abandoned(abandoned),
            Begin::Conflict => Admission::Conflict,
            Begin::Completed(result) => Admission::Completed(result),
        })
    }

    fn attempt(&self, operation: Operation<'_>, owner: &[u8]) -> Result<Attempt<S>, Error> {
        validate::attempt(operation.key, operation.fingerprint, owner)?;
        validate::ttl_ms(operation.retention, validate::RETENTION_CEILING)?;
        let record = Record {
            key: operation.key.into(),
            fingerprint: operation.fingerprint.to_vec(),
            owner: owner.to_vec(),
            retention: operation.retention,
        };
        Attempt::new(Arc::clone(&self.repeater), record)
    }
}
