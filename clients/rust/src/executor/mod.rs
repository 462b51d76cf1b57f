//! The executor: runs work once per key and stores its result.
//!
//! ```text
//!             ┌─ completed ──────────────────────────────────────────────▶ Replayed
//! BEGIN ──────┼─ pending ────────────────────────────────────────────────▶ Pending
//!             ├─ abandoned ─▶ (resolve_abandoned) ───────────────────────▶ Abandoned, Replayed, or BEGIN again
//!             ├─ conflict ───────────────────────────────────────────────▶ Conflict
//!             ├─ error ──────────────────────────────────────────────────▶ ExecuteError::Begin, no work
//!             └─ acquired ─▶ work ─┬─ value ─▶ COMPLETE ─┬─ 1 or 0 ──────▶ Executed { stored }
//!                                  │                     └─ error ───────▶ ExecuteError::Complete with the value
//!                                  ├─ the hold ends ─────────▶ (ABORT) ──▶ ExecuteError::HoldExpired
//!                                  └─ error, panic, dropped ─▶ (ABORT) ──▶ ExecuteError::Work
//! ```
//!
//! Invariants
//! * A repeat sends one command. A run sends two. Only failures, `wait` and abandoned records cause more; see [`Settler`].
//! * The work runs only between the reply `acquired` and the end of the hold.
//! * ABORT never follows COMPLETE, because the work has taken effect.
//! * Each call has a new owner token.

mod builder;
mod error;
mod settings;

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};
use tracing::Instrument;

pub use builder::ExecutorBuilder;
pub use error::{ExecuteError, NotCompleted};
use crate::fingerprint::Fingerprint;
pub use settings::AbandonedOperation;

use crate::codec::{Codec, CodecError, Json};
use crate::error::Error;
use crate::outcome::Abandoned;
use crate::settler::{Admission, Attempt, Operation, Resolution, Settler, count_outcome};
use crate::store::Store;
use crate::validate;
use settings::Settings;

/// The result of [`IdempotentExecutor::execute_once`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "Pending, Abandoned and Conflict mean that nothing was run"]
pub enum Outcome<T> {
    /// The work ran in this call.
    Executed {
        /// The return value of the work.
        value: T,
        /// False if the record expired, was lost or was resolved before COMPLETE. The work may then run again.
        stored: bool,
    },
    /// The work ran in an earlier call.
    Replayed {
        /// The stored value.
        value: T,
    },
    /// Another call is running the work, or a run failed and its hold has not ended.
    Pending,
    /// An earlier call did not complete within its hold. Its work may have taken effect; see
    /// [`ExecutorBuilder::resolve_abandoned`].
    Abandoned {
        /// The owner token of that call.
        owner: Vec<u8>,
        /// The end of its hold, by the server's clock.
        since: SystemTime,
    },
    /// The key was used with another fingerprint.
    Conflict,
}

/// Runs work once per key. Cheap to clone. Calls need a tokio runtime with timers.
///
/// The `metrics` counter `idem_outcomes_total{outcome}` counts `executed`, `replayed`, `pending`, `conflict`, `aborted`
/// and `abandoned`. [`SettlerOptions`](crate::SettlerOptions) lists the metrics for lost replies. The debug span `idem_execute_once` records only
/// the outcome.
#[derive(Clone, Debug)]
pub struct IdempotentExecutor<S, C = Json> {
    settler: Settler<S>,
    settings: Arc<Settings<C>>,
}

impl<S: Store, C: Codec> IdempotentExecutor<S, C> {
    /// Returns the value of `work`, which ran in this call or in an earlier one. A consumer can acknowledge every `Ok`.
    ///
    /// * `key` identifies the operation and must not be empty. With the prefix, it has at most 16 MiB.
    /// * `fingerprint` identifies the request's contents in 1 to 128 bytes. Pass `None` if the key alone is enough.
    /// * `retention` overrides [`ExecutorBuilder::retention`], unless it is `None`.
    ///
    /// Dropping the future cancels the work; see [`ExecutorBuilder::abort_on_error`]. Dropping it during BEGIN or
    /// COMPLETE leaves no key pending. A panic in `work` propagates to the caller.
    ///
    /// # Errors
    /// [`NotCompleted`] gives the reason. It implements `std::error::Error` only if `E` does.
    pub async fn run_once<T, E, W, F>(
        &self,
        key: impl AsRef<[u8]>,
        fingerprint: impl Into<Fingerprint<'_>>,
        retention: impl Into<Option<Duration>>,
        work: W,
    ) -> Result<T, NotCompleted<T, E>>
    where
        T: Serialize + DeserializeOwned,
        W: FnOnce() -> F,
        F: Future<Output = Result<T, E>>,
    {
        match self.execute_once(key, fingerprint, retention, work).await {
            Ok(Outcome::Executed { value, .. } | Outcome::Replayed { value }) => Ok(value),
            Ok(Outcome::Pending) => Err(NotCompleted::Pending),
            Ok(Outcome::Abandoned { owner, since }) => Err(NotCompleted::Abandoned { owner, since }),
            Ok(Outcome::Conflict) => Err(NotCompleted::Conflict),
            Err(error) => Err(NotCompleted::Failed(error)),
        }
    }

    /// Like [`run_once`](Self::run_once), but returns the [`Outcome`]. **`Ok` does not mean that the work ran.**
    ///
    /// # Errors
    /// [`ExecuteError`] names the failed step, and thus whether the work ran. It implements `std::error::Error` only if
    /// `E` does. With `anyhow::Error` or `Box<dyn Error>`, use `match` instead of `?`.
    pub async fn execute_once<T, E, W, F>(
        &self,
        key: impl AsRef<[u8]>,
        fingerprint: impl Into<Fingerprint<'_>>,
        retention: impl Into<Option<Duration>>,
        work: W,
    ) -> Result<Outcome<T>, ExecuteError<T, E>>
    where
        T: Serialize + DeserializeOwned,
        W: FnOnce() -> F,
        F: Future<Output = Result<T, E>>,
    {
        let options = &self.settings.options;
        let fingerprint = fingerprint.into();
        let retention = retention.into().unwrap_or(options.retention);
        // Validate here, so that `ExecuteError::Begin` always means a failure of the store.
        let key = key.as_ref();
        validate_key(&options.key_prefix, key)
            .and_then(|()| validate::token("fingerprint", fingerprint.as_bytes()))
            .and_then(|()| validate::retention_ms(retention, options.max_retention))
            .map_err(ExecuteError::Refused)?;
        let operation = Operation {
            key: &[options.key_prefix.as_slice(), key].concat(),
            fingerprint: fingerprint.as_bytes(),
            retention,
            hold: options.hold,
        };
        let span = tracing::debug_span!("idem_execute_once", outcome = tracing::field::Empty);
        let outcome = self.run(operation, work).instrument(span.clone()).await?;
        let name = match &outcome {
            Outcome::Executed { .. } => "executed",
            Outcome::Replayed { .. } => "replayed",
            Outcome::Pending => "pending",
            Outcome::Abandoned { .. } => "abandoned",
            Outcome::Conflict => "conflict",
        };
        count_outcome(name);
        span.record("outcome", name);
        Ok(outcome)
    }

    /// Waits until all lost replies are settled. Call it at shutdown, with a timeout; see [`Settler::idle`].
    pub async fn idle(&self) {
        self.settler.idle().await;
    }

    async fn run<T, E, W, F>(
        &self,
        operation: Operation<'_>,
        work: W,
    ) -> Result<Outcome<T>, ExecuteError<T, E>>
    where
        T: Serialize + DeserializeOwned,
        W: FnOnce() -> F,
        F: Future<Output = Result<T, E>>,
    {
        let attempt = match self.begin(operation).await? {
            Admission::Acquired(attempt) => attempt,
            Admission::Pending => return Ok(Outcome::Pending),
            Admission::Abandoned(Abandoned { owner, since }) => {
                return Ok(Outcome::Abandoned { owner, since });
            }
            Admission::Conflict => return Ok(Outcome::Conflict),
            Admission::Completed(bytes) => {
                let value = self.settings.codec.decode(&bytes);
                return Ok(Outcome::Replayed {
                    value: value.map_err(|error| ExecuteError::Undecodable { error })?,
                });
            }
        };
        let (attempt, value) = self.run_work(attempt, work).await?;
        let result = match self.storable::<T>(self.settings.codec.encode(&value)) {
            Ok(result) => result,
            Err(error) => return Err(ExecuteError::Unstorable { value, error }),
        };
        match attempt.complete(result).await {
            Ok(stored) => Ok(Outcome::Executed { value, stored }),
            Err(error) => Err(ExecuteError::Complete { value, error }),
        }
    }

    /// Sends BEGIN, and passes an abandoned record to the `resolve_abandoned` callback.
    async fn begin<T: DeserializeOwned, E>(
        &self,
        operation: Operation<'_>,
    ) -> Result<Admission<S>, ExecuteError<T, E>> {
        let admission = self.settler.begin(operation).await.map_err(ExecuteError::Begin)?;
        let (Admission::Abandoned(abandoned), Some(resolver)) = (&admission, &self.settings.resolver) else {
            return Ok(admission);
        };
        let decision = (resolver.0)(AbandonedOperation {
            key: operation.key[self.settings.options.key_prefix.len()..].to_vec(),
            fingerprint: operation.fingerprint.to_vec(),
            owner: abandoned.owner.clone(),
            since: abandoned.since,
        });
        let resolution = match decision.await {
            Resolution::Completed(encoded) => match self.storable::<T>(encoded) {
                Ok(result) => Resolution::Completed(result),
                Err(error) => return Err(ExecuteError::Undecodable { error }),
            },
            Resolution::RunAgain => Resolution::RunAgain,
            Resolution::Unknown => Resolution::Unknown,
        };
        let resolved = self.settler.resolve(operation, abandoned, resolution).await;
        resolved.map_err(ExecuteError::Begin)
    }

    /// Checks an encoded value. Storing an undecodable one would make every repeat fail until the record expires.
    fn storable<T: DeserializeOwned>(
        &self,
        encoded: Result<Vec<u8>, CodecError>,
    ) -> Result<Bytes, CodecError> {
        let result = encoded?;
        validate::result(&result)?;
        self.settings.codec.decode::<T>(&result)?;
        // The settler's memory bound does not count spare capacity.
        Ok(result.into_boxed_slice().into())
    }

    /// Runs the work of an acquired attempt. With `abort_on_error`, a failure releases the key.
    async fn run_work<T, E, W, F>(
        &self,
        mut attempt: Attempt<S>,
        work: W,
    ) -> Result<(Attempt<S>, T), ExecuteError<T, E>>
    where
        W: FnOnce() -> F,
        F: Future<Output = Result<T, E>>,
    {
        let abort_on_error = self.settings.options.abort_on_error;
        attempt.set_abort_on_drop(abort_on_error);
        // This future is dropped before the attempt, so the work has stopped when ABORT is sent.
        let work = AssertUnwindSafe(async { work().await }).catch_unwind();
        let failure = match run_until(attempt.hold_until(), work).await {
            Some(Ok(Ok(value))) => {
                attempt.set_abort_on_drop(false);
                return Ok((attempt, value));
            }
            Some(Ok(Err(error))) => Ok(ExecuteError::Work(error)),
            Some(Err(panic)) => Err(panic),
            None => Ok(ExecuteError::HoldExpired),
        };
        if abort_on_error {
            // The settler logs and repeats a failed ABORT. Its error must not hide the error of the work.
            drop(attempt.abort().await);
        }
        Err(failure.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

/// Drops `work` at `end`. After a pause of the process, `timeout_at` would let the work take one more step.
async fn run_until<F: Future>(end: Option<Instant>, work: F) -> Option<F::Output> {
    let Some(end) = end else {
        return Some(work.await);
    };
    let (mut timer, mut work) = (pin!(sleep_until(end)), pin!(work));
    poll_fn(|context| {
        if Instant::now() >= end || timer.as_mut().poll(context).is_ready() {
            return Poll::Ready(None);
        }
        work.as_mut().poll(context).map(Some)
    })
    .await
}

/// Rejects an empty key. It usually means a missing id, and would merge unrelated calls into one operation.
fn validate_key(prefix: &[u8], key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::invalid("the key is empty; pass the id of the operation"));
    }
    validate::key_length(prefix.len().saturating_add(key.len()))
}
