//! The executor: runs work once per key and stores its result.
//!
//! ```text
//!             ┌─ completed ──────────────────────────────────────────────▶ Replayed
//! BEGIN ──────┼─ pending ────────────────────────────────────────────────▶ Pending
//!             ├─ conflict ───────────────────────────────────────────────▶ Conflict
//!             ├─ error ──────────────────────────────────────────────────▶ ExecuteError::Begin, no work
//!             └─ acquired ─▶ work ─┬─ value ─▶ COMPLETE ─┬─ 1 or 0 ──────▶ Executed { stored }
//!                                  │                     └─ error ───────▶ ExecuteError::Complete with the value
//!                                  └─ error, panic, dropped ─▶ (ABORT) ──▶ ExecuteError::Work
//! ```
//!
//! Invariants
//! * A repeat sends one command. A run sends at most two. No command is retried.
//! * The work runs only after the reply `acquired`.
//! * ABORT never follows COMPLETE, because the work has taken effect.
//! * Each call has a new owner token.

mod attempt;
mod error;
mod fingerprint;

use std::future::Future;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::Instrument;

pub use error::ExecuteError;
pub use fingerprint::Fingerprint;

use crate::codec::{Codec, CodecError, Json};
use crate::error::Error;
use crate::outcome::Begin;
use crate::owner::OwnerToken;
use crate::store::Store;
use crate::validate;
use attempt::{Attempt, Warnings, count_outcome};

const DEFAULT_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// The result of [`IdempotentExecutor::execute_once`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "Pending and Conflict mean that nothing was run"]
pub enum Outcome<T> {
    /// The work ran in this call.
    Executed {
        /// The return value of the work.
        value: T,
        /// False if the record expired or was lost before COMPLETE. The work can then run again.
        stored: bool,
    },
    /// The work ran in an earlier call.
    Replayed {
        /// The stored value.
        value: T,
    },
    /// Another call is running the work, or a run failed and its record has not expired.
    Pending,
    /// The key was used with another fingerprint.
    Conflict,
}

/// Runs work once per key. Cheap to clone.
///
/// The `metrics` counter `idem_outcomes_total{outcome}` counts `executed`, `replayed`, `pending`, `conflict` and
/// `aborted`. The debug span `idem_execute_once` records only the outcome.
#[derive(Clone, Debug)]
pub struct IdempotentExecutor<S, C = Json> {
    settings: Arc<Settings<S, C>>,
    warnings: Arc<Warnings>,
}

#[derive(Clone, Debug)]
struct Settings<S, C> {
    store: S,
    codec: C,
    key_prefix: Vec<u8>,
    retention: Duration,
    abort_on_error: bool,
}

/// Configures an [`IdempotentExecutor`].
#[derive(Clone, Debug)]
#[must_use = "call `build` to create the executor"]
pub struct ExecutorBuilder<S, C = Json>(Settings<S, C>);

impl<S: Store, C: Codec> ExecutorBuilder<S, C> {
    /// Sets how long results are kept, unless a call overrides it: 1 ms to 7 days in whole milliseconds. Default: one
    /// day. A failed run blocks its key for the same time.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.0.retention = retention;
        self
    }

    /// Releases the key when the work fails, panics or is dropped, so that a retry can run immediately. Default: off.
    ///
    /// Enable this only if failed work has no effect. An error can occur after the card was charged.
    pub fn abort_on_error(mut self, abort_on_error: bool) -> Self {
        self.0.abort_on_error = abort_on_error;
        self
    }

    /// Sets the format of stored values. Default: [`Json`].
    pub fn codec<D: Codec>(self, codec: D) -> ExecutorBuilder<S, D> {
        ExecutorBuilder(Settings {
            store: self.0.store,
            codec,
            key_prefix: self.0.key_prefix,
            retention: self.0.retention,
            abort_on_error: self.0.abort_on_error,
        })
    }

    /// Validates the settings and creates the executor. Opens no connection.
    ///
    /// # Errors
    /// The key prefix is empty, or the retention is out of range.
    pub fn build(self) -> Result<IdempotentExecutor<S, C>, Error> {
        if self.0.key_prefix.is_empty() {
            return Err(Error::invalid(
                "the key prefix is empty; pass a prefix that only this executor uses",
            ));
        }
        validate::ttl_ms(self.0.retention)?;
        Ok(IdempotentExecutor {
            settings: Arc::new(self.0),
            warnings: Arc::default(),
        })
    }
}

impl<S: Store> IdempotentExecutor<S> {
    /// Starts configuring an executor that prepends the non-empty `key_prefix` to every key.
    ///
    /// No executor's prefix may start with another's: `order:` + `line:5` and `order:line:` + `5` are the same key.
    pub fn builder(store: S, key_prefix: impl Into<Vec<u8>>) -> ExecutorBuilder<S> {
        ExecutorBuilder(Settings {
            store,
            codec: Json,
            key_prefix: key_prefix.into(),
            retention: DEFAULT_RETENTION,
            abort_on_error: false,
        })
    }
}

impl<S: Store, C: Codec> IdempotentExecutor<S, C> {
    /// Runs `work` and stores its value, unless the key already has a record.
    ///
    /// * `key` identifies the operation and must not be empty. With the prefix, it has at most 16 MiB.
    /// * `fingerprint` identifies the request's contents in 1 to 128 bytes. Pass `None` if the key alone is enough.
    /// * `retention` overrides [`ExecutorBuilder::retention`], unless it is `None`.
    ///
    /// Dropping the future cancels the work; see [`ExecutorBuilder::abort_on_error`]. Dropping it during BEGIN may
    /// leave the key pending. A panic in `work` propagates to the caller.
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
        let settings = &*self.settings;
        let fingerprint = fingerprint.into();
        let retention = retention.into().unwrap_or(settings.retention);
        // Validate here, so that `ExecuteError::Begin` always means a failure of the store.
        let key = key.as_ref();
        validate_key(&settings.key_prefix, key)
            .and_then(|()| validate::token("fingerprint", fingerprint.as_bytes()))
            .and_then(|()| validate::ttl_ms(retention))
            .map_err(ExecuteError::Refused)?;
        let owner = OwnerToken::random().map_err(ExecuteError::Refused)?;
        let attempt = Attempt {
            store: settings.store.clone(),
            key: [settings.key_prefix.as_slice(), key].concat(),
            fingerprint: fingerprint.as_bytes().to_vec(),
            owner,
            warnings: Arc::clone(&self.warnings),
        };
        let span = tracing::debug_span!("idem_execute_once", outcome = tracing::field::Empty);
        let outcome = self
            .run(attempt, retention, work)
            .instrument(span.clone())
            .await?;
        let name = match &outcome {
            Outcome::Executed { .. } => "executed",
            Outcome::Replayed { .. } => "replayed",
            Outcome::Pending => "pending",
            Outcome::Conflict => "conflict",
        };
        count_outcome(name);
        span.record("outcome", name);
        Ok(outcome)
    }

    async fn run<T, E, W, F>(
        &self,
        attempt: Attempt<S>,
        retention: Duration,
        work: W,
    ) -> Result<Outcome<T>, ExecuteError<T, E>>
    where
        T: Serialize + DeserializeOwned,
        W: FnOnce() -> F,
        F: Future<Output = Result<T, E>>,
    {
        match attempt.begin(retention).await.map_err(ExecuteError::Begin)? {
            Begin::Acquired => {}
            Begin::Pending => return Ok(Outcome::Pending),
            Begin::Conflict => return Ok(Outcome::Conflict),
            Begin::Completed(bytes) => {
                let value = self.settings.codec.decode(&bytes);
                return Ok(Outcome::Replayed {
                    value: value.map_err(|error| ExecuteError::Undecodable { error })?,
                });
            }
        }
        let (attempt, value) = self.run_work(attempt, work).await.map_err(ExecuteError::Work)?;
        let result = match self.settings.codec.encode(&value) {
            Ok(result) => result,
            Err(error) => return Err(ExecuteError::Unstorable { value, error }),
        };
        // Storing an undecodable value would make every repeat fail until the record expires.
        let readable = validate::result(&result)
            .map_err(CodecError::from)
            .and_then(|()| self.settings.codec.decode::<T>(&result).map(drop));
        if let Err(error) = readable {
            return Err(ExecuteError::Unstorable { value, error });
        }
        match attempt.complete(&result).await {
            Ok(stored) => Ok(Outcome::Executed { value, stored }),
            Err(error) => Err(ExecuteError::Complete { value, error }),
        }
    }

    /// Runs the work of an acquired attempt. With `abort_on_error`, a failure releases the key.
    async fn run_work<T, E, W, F>(&self, attempt: Attempt<S>, work: W) -> Result<(Attempt<S>, T), E>
    where
        W: FnOnce() -> F,
        F: Future<Output = Result<T, E>>,
    {
        if !self.settings.abort_on_error {
            return Ok((attempt, work().await?));
        }
        let guard = attempt.abort_when_dropped();
        // This future is dropped before the guard, so the work has stopped when ABORT is sent.
        let result = AssertUnwindSafe(async { work().await }).catch_unwind().await;
        match result {
            Ok(Ok(value)) => Ok((guard.disarm(), value)),
            Ok(Err(error)) => {
                guard.abort().await;
                Err(error)
            }
            Err(panic) => {
                guard.abort().await;
                resume_unwind(panic)
            }
        }
    }
}

/// Rejects an empty key. It usually means a missing id, and would merge unrelated calls into one operation.
fn validate_key(prefix: &[u8], key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::invalid("the key is empty; pass the id of the operation"));
    }
    validate::key_length(prefix.len().saturating_add(key.len()))
}
