//! The operation that the work receives: its fencing token, its derived keys and its steps.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{ExecuteError, NotCompleted, SharedError};
use super::hold::Hold;
use super::outcome::Outcome;
use super::runner::{Plan, Renewal, Runner};
use super::settings::AbandonedOperation;
use super::work_error::{StepError, WorkError};
use crate::codec::{Codec, Json};
use crate::error::Error;
use crate::fingerprint::{hex, sha256};
use crate::settler::{Claim, Resolution};
use crate::store::Store;
use crate::validate;

/// One attempt of an operation; see [`run_operation`](super::IdempotentExecutor::run_operation). Cheap to clone.
///
/// The work has no signal to check: the executor drops it when the hold is lost.
#[derive(Clone)]
pub struct Operation<S, C = Json> {
    runner: Runner<S, C>,
    claim: Claim,
    fence: u64,
    hold: Arc<Hold>,
    steps: Arc<Mutex<Steps>>,
}

#[derive(Default)]
struct Steps {
    /// Each name of this attempt. The step runs as long as its future keeps the `Arc`.
    names: BTreeMap<String, Weak<()>>,
    /// The first error that has ended the attempt, with its step.
    failure: Option<(String, NotCompleted<(), SharedError>)>,
}

impl<S, C> fmt::Debug for Operation<S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operation").finish_non_exhaustive()
    }
}

impl<S: Store, C: Codec> Operation<S, C> {
    pub(super) fn new(runner: Runner<S, C>, claim: Claim, fence: u64, hold: Arc<Hold>) -> Self {
        Operation {
            runner,
            claim,
            fence,
            hold,
            steps: Arc::default(),
        }
    }

    /// The key of the call, without the executor's prefix.
    pub fn key(&self) -> &[u8] {
        &self.claim.key[self.runner.prefix_bytes..]
    }

    /// The fencing token: below 2^63, and higher than that of each earlier attempt whose hold has ended.
    ///
    /// Send it with each write, and let the resource refuse a token below the highest one of this operation.
    pub fn fence(&self) -> u64 {
        self.fence
    }

    /// An idempotency key for a provider: a UUID that is the same in every attempt and in every language.
    ///
    /// # Errors
    /// `name` does not have 1 to 64 characters of `A-Za-z0-9_.:-`.
    pub fn derive(&self, name: &str) -> Result<String, Error> {
        validate::name(name)?;
        let mut bytes = sha256(&[b"derive\0", name.as_bytes(), b"\0", &self.claim.key]);
        (bytes[6], bytes[8]) = (bytes[6] & 0x0f | 0x80, bytes[8] & 0x3f | 0x80);
        Ok([0..4, 4..6, 6..8, 8..10, 10..16]
            .map(|part| hex(&bytes[part]))
            .join("-"))
    }

    /// Runs `work` once, and returns its stored value in every later attempt.
    ///
    /// `name` has 1 to 64 characters of `A-Za-z0-9_.:-`, and an attempt uses it only once. A renamed step runs again. If a worker
    /// has died in this step, the call fails until an operator resolves the key `KEY#name`.
    ///
    /// # Errors
    /// See [`StepError`].
    pub async fn step<T, E, F>(&self, name: &str, work: impl FnOnce() -> F) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        F: Future<Output = Result<T, E>>,
    {
        self.run(name, false, |_| ready(Resolution::Unknown), work).await
    }

    /// Like [`step`](Self::step), but runs again after a failure or a crash.
    ///
    /// **Use it only if the provider deduplicates, or if the effect is harmless twice, even at the same time.**
    ///
    /// # Errors
    /// See [`StepError`].
    pub async fn repeatable_step<T, E, F>(&self, name: &str, work: impl FnOnce() -> F) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        F: Future<Output = Result<T, E>>,
    {
        self.run(name, true, |_| ready(Resolution::RunAgain), work).await
    }

    /// Like [`step`](Self::step), but `resolver` finds out whether an abandoned run of the step took effect.
    ///
    /// # Errors
    /// See [`StepError`].
    pub async fn step_with_resolver<T, E, D, F>(
        &self,
        name: &str,
        resolver: impl FnOnce(AbandonedOperation) -> D,
        work: impl FnOnce() -> F,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        D: Future<Output = Resolution<T>>,
        F: Future<Output = Result<T, E>>,
    {
        self.run(name, false, resolver, work).await
    }

    async fn run<T, E, D, F>(
        &self,
        name: &str,
        is_repeatable: bool,
        resolver: impl FnOnce(AbandonedOperation) -> D,
        work: impl FnOnce() -> F,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        D: Future<Output = Resolution<T>>,
        F: Future<Output = Result<T, E>>,
    {
        let running = Arc::new(());
        let result = match self.admit(name, Arc::downgrade(&running)) {
            Ok(()) => {
                let plan = Plan {
                    claim: self.claim.step(name),
                    renewal: Renewal::With(Arc::clone(&self.hold)),
                    abort_on_error: is_repeatable,
                    span: tracing::info_span!("idem_step", outcome = tracing::field::Empty),
                };
                let resolver = |abandoned| async {
                    let abandoned = AbandonedOperation {
                        key: self.key().to_vec(),
                        ..{ abandoned }
                    };
                    resolver(abandoned)
                        .await
                        .map(|value| self.runner.codec.encode(&value))
                };
                let work = |_| async {
                    // Another step can end the attempt while this one waits for BEGIN.
                    if self.steps().failure.is_some() {
                        return Err(ExecuteError::NoEffect(
                            Arc::new(StepError::AttemptEnded) as SharedError
                        ));
                    }
                    work().await.map_err(|error| error.into().into_execute_error())
                };
                self.runner.run(plan, resolver, work).await
            }
            Err(error) => Err(error),
        };
        let reason = match result {
            // Another attempt may have stored another value.
            Ok(Outcome::Executed { stored: false, .. }) => {
                NotCompleted::Failed(ExecuteError::HoldExpired { cause: None })
            }
            Err(ExecuteError::Work(error)) => return Err(StepError::Work(name.to_owned(), error)),
            Err(ExecuteError::NoEffect(error)) => return Err(StepError::NoEffect(name.to_owned(), error)),
            result => match NotCompleted::unless_done(result) {
                Ok(value) => return Ok(value),
                Err(reason) => reason.without_value(),
            },
        };
        if let NotCompleted::Failed(ExecuteError::HoldExpired { cause }) = &reason {
            self.hold.lose(cause.clone());
        }
        self.steps().failure.get_or_insert((name.to_owned(), reason));
        // After a lost hold, the executor drops the work here.
        tokio::task::yield_now().await;
        Err(StepError::AttemptEnded)
    }

    fn admit<T>(&self, name: &str, running: Weak<()>) -> Result<(), ExecuteError<T, SharedError>> {
        let mut steps = self.steps();
        if self.hold.is_lost() {
            return Err(ExecuteError::HoldExpired { cause: None });
        }
        validate::name(name).map_err(ExecuteError::Refused)?;
        let reason = match steps.failure.is_some() {
            true => "an earlier step has ended the attempt",
            false if steps.names.insert(name.to_owned(), running).is_none() => return Ok(()),
            false => {
                "the attempt has used this name before; give each effect its own name, and leave retries to the next attempt"
            }
        };
        Err(ExecuteError::Refused(Error::invalid(reason)))
    }

    /// Combines the end of the work with the failures of its steps. Work that ignores one must not complete the operation.
    pub(super) fn finish<T>(&self, result: Result<T, WorkError>) -> Result<T, ExecuteError<T, SharedError>> {
        let running = |steps: &Steps| {
            let (name, _) = steps.names.iter().find(|(_, step)| step.strong_count() > 0)?;
            let error = Error::invalid("the work has returned before this step; await its task");
            Some((name.clone(), NotCompleted::Failed(ExecuteError::Refused(error))))
        };
        let failure = self.steps().failure.take();
        match failure.or_else(|| running(&self.steps()).filter(|_| result.is_ok())) {
            None => result.map_err(WorkError::into_execute_error),
            Some((name, reason)) => Err(ExecuteError::Step {
                name,
                reason: Box::new(reason),
            }),
        }
    }

    fn steps(&self) -> MutexGuard<'_, Steps> {
        self.steps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
