//! Sends the commands of an operation, and settles those whose reply is lost.
//!
//! ```text
//! BEGIN ────┬─ reply, error reply, or not sent ─▶ nothing to settle
//!           ├─ no primary, or reply lost ───────▶ the same BEGIN with RETRYABLE, for `retry_for`
//!           ├─ reply lost, token given up ──────▶ ABORT, and again after 1, 3 and 10 s
//!           └─ caller dropped ──────────────────▶ wait for the reply; ABORT if it is `acquired` or lost
//! COMPLETE ─── no reply, or caller dropped ─────▶ the same COMPLETE until a reply
//! ABORT ────── no reply, or caller dropped ─────▶ the same ABORT until a reply
//! ```
//!
//! Invariants
//! * Each attempt has a new owner token. A late ABORT therefore cannot remove the record of another attempt.
//! * BEGIN never follows the work or an ABORT with the same token.
//! * ABORT never follows COMPLETE.
//! * A command enters the backlog before its caller returns or is dropped, so `idle` cannot miss it.
//! * A call whose commands get replies spawns no task and does not enter the backlog.

mod attempt;
mod backlog;
mod command;
mod pauses;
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
use crate::outcome::{Abandoned, Begin, BeginOptions};
use crate::owner::OwnerToken;
use crate::store::Store;
use crate::validate;
use backlog::Backlog;
use command::Record;
use pauses::Pauses;
use repeat::Repeater;

/// Covers a response timeout of 6 s and a failover.
const CLUSTER_RETRY_FOR: Duration = Duration::from_secs(15);

/// The settings of a [`Settler`].
#[derive(Clone, Copy, Debug)]
pub struct SettlerOptions {
    /// How long a caller waits for COMPLETE or ABORT.
    pub settle_for: Duration,
    /// See [`ExecutorBuilder::retry_for`](crate::ExecutorBuilder::retry_for). `None` selects the store's default.
    pub retry_for: Option<Duration>,
    /// See [`ExecutorBuilder::wait`](crate::ExecutorBuilder::wait).
    pub wait: Duration,
    /// Logs failures, and reports these `metrics`:
    /// * The gauges `idem_unsettled_operations` and `idem_unsettled_bytes`.
    /// * The counter `idem_settled_total{command, result}`. The unanswered `command` is `begin`, `complete` or `abort`.
    ///   The `result` is `applied`, `no_effect`, `failed` or `expired`.
    pub instrumented: bool,
}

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
    retry_for: Duration,
    wait: Duration,
}

impl<S> fmt::Debug for Settler<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settler")
            .field("unsettled", &self.unsettled())
            .finish_non_exhaustive()
    }
}

impl<S> Settler<S> {
    /// The number of operations that background tasks are settling.
    pub fn unsettled(&self) -> usize {
        self.repeater.backlog.operations()
    }

    /// Waits until no operation is unsettled. Call it at shutdown, after the last call has ended.
    ///
    /// While the store is down, this can take as long as the retention. Wrap it in a timeout. It does not wait for an
    /// ABORT while the store's addresses lead to another deployment.
    pub async fn idle(&self) {
        self.repeater.backlog.empty().await;
    }
}

impl<S: Store> Settler<S> {
    /// Creates a settler. Opens no connection.
    pub fn new(store: S, options: SettlerOptions) -> Settler<S> {
        let default_retry_for = if store.is_cluster() {
            CLUSTER_RETRY_FOR
        } else {
            Duration::ZERO
        };
        Settler {
            retry_for: options.retry_for.unwrap_or(default_retry_for),
            wait: options.wait,
            repeater: Arc::new(Repeater {
                store,
                settle_for: options.settle_for,
                backlog: Arc::new(Backlog::new(options.instrumented)),
            }),
        }
    }

    /// Sends BEGIN with a new owner token. After `pending`, asks again until `wait` has passed.
    ///
    /// # Errors
    /// An argument is invalid, too many operations are unsettled ([`ErrorKind::Overloaded`]), BEGIN fails, or its reply
    /// arrives after the hold. The caller must not run the work.
    pub async fn begin(&self, operation: Operation<'_>) -> Result<Admission<S>, Error> {
        let mut pauses = Pauses::within(self.wait);
        loop {
            let admission = self.settle_and_begin(operation).await?;
            if !matches!(admission, Admission::Pending) || !pauses.sleep().await {
                return Ok(admission);
            }
        }
    }

    /// An unsettled command of this settler may block the key. The call then sends that command and begins once more.
    async fn settle_and_begin(&self, operation: Operation<'_>) -> Result<Admission<S>, Error> {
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

    /// Sends BEGIN until it is answered, or until `retry_for` has passed.
    async fn begin_once(&self, operation: Operation<'_>) -> Result<Admission<S>, Error> {
        let options = BeginOptions {
            hold: operation.hold.map(|hold| hold.min(operation.retention)),
            retryable: !self.retry_for.is_zero(),
            fence: false,
        };
        let mut pauses = Pauses::within(self.retry_for);
        loop {
            let owner = OwnerToken::random()?;
            let mut attempt = self.attempt(operation, owner.as_bytes())?;
            match attempt.begin(options, &mut pauses).await? {
                // The hold has ended. Another caller may already have resolved the record and run the work.
                Begin::Acquired { .. } if attempt.has_hold_ended() => {}
                Begin::Abandoned(abandoned) if abandoned.owner == owner.as_bytes() => {}
                Begin::Acquired { .. } => return Ok(Admission::Acquired(attempt)),
                Begin::Pending => return Ok(Admission::Pending),
                Begin::Abandoned(abandoned) => return Ok(Admission::Abandoned(abandoned)),
                Begin::Conflict => return Ok(Admission::Conflict),
                Begin::Completed(result) => return Ok(Admission::Completed(result)),
            }
            // Without a lost reply, the hold is too short for one round trip, and a new token would be late too.
            let may_succeed = attempt.has_lost_begin();
            // The settler repeats a failed ABORT, and the caller needs the reason below.
            if !(attempt.abort().await.is_ok() && may_succeed && pauses.sleep().await) {
                let message = "the reply to BEGIN arrived after the hold ended; retry, or use a longer hold";
                return Err(Error::new(ErrorKind::Timeout, message, true));
            }
        }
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
