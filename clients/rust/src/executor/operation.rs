//! The operation that the work receives: its fencing token, its derived keys and its steps.

use std::fmt;
use std::future::Ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{ExecuteError, NotCompleted, SharedError};
use super::hold::Hold;
use super::outcome::Outcome;
use super::progress::{Progress, RunningStep};
use super::run::{Decision, Grant, Plan, Renewal, Runner};
use super::settings::AbandonedOperation;
use super::step::Step;
use super::work_error::{StepError, WorkError};
use crate::codec::{Codec, Json};
use crate::derive::derive;
use crate::error::{Error, ErrorKind};
use crate::owner::OwnerKind;
use crate::settler::{Age, Claim, Resolution, StepClaim};
use crate::store::Store;

type StepResolver = dyn Fn(String, AbandonedOperation) -> BoxFuture<'static, Decision> + Send + Sync;
type NoResolver<T> = fn(AbandonedOperation) -> Ready<Resolution<T>>;

/// One attempt of an operation; see [`run_operation`](super::IdempotentExecutor::run_operation). Cheap to clone.
///
/// The work has no signal to check: the executor drops it when the hold is lost.
#[derive(Clone)]
pub struct Operation<S, C = Json> {
    runner: Runner<S, C>,
    claim: Claim,
    fence: u64,
    age: Option<Age>,
    hold: Arc<Hold>,
    step_retention: Duration,
    /// Clones do not share it. A resolver that owns a clone would otherwise never be freed.
    step_resolver: Option<Arc<StepResolver>>,
    pub(super) progress: Arc<Progress>,
}

impl<S, C> fmt::Debug for Operation<S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operation").finish_non_exhaustive()
    }
}

impl<S: Store, C: Codec> Operation<S, C> {
    pub(super) fn new(runner: Runner<S, C>, grant: Grant, resume_for: Duration) -> Result<Self, Error> {
        let Some((fence, hold)) = grant.fence.zip(grant.hold) else {
            return Err(Error::new(
                ErrorKind::Protocol,
                "the store has sent no fencing token",
                true,
            ));
        };
        Ok(Operation {
            runner,
            step_retention: resume_for.max(grant.claim.retention),
            claim: grant.claim,
            fence,
            age: grant.age,
            hold,
            step_resolver: None,
            progress: Arc::default(),
        })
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
        derive(name, &self.claim.key)
    }

    /// Sets the resolver for each step that has no resolver of its own. It gets the step's name. Call this before the first
    /// step, and before the operation is cloned for a task.
    ///
    /// After a restore, or after nine tenths of [`resume_for`](crate::ExecutorBuilder::resume_for), even a step that never began is
    /// abandoned and `forgotten`. A completed value must decode as the value type of its step.
    ///
    /// ```
    /// # use idem_client::{MemoryStore, Operation, Resolution};
    /// # async fn find_transfer(key: String) -> std::io::Result<Option<u64>> { Ok(None) }
    /// # fn work(mut op: Operation<MemoryStore>) {
    /// let keys = op.clone();
    /// op.resolve_steps(move |step, _| {
    ///     let key = keys.derive(&step).expect("a step has a valid name");
    ///     async move {
    ///         match find_transfer(key).await {
    ///             Ok(Some(transfer)) => Resolution::Completed(transfer),
    ///             Ok(None) => Resolution::RunAgain,
    ///             Err(_) => Resolution::Unknown,
    ///         }
    ///     }
    /// });
    /// # }
    /// ```
    pub fn resolve_steps<V, F>(
        &mut self,
        resolver: impl Fn(String, AbandonedOperation) -> F + Send + Sync + 'static,
    ) where
        V: Serialize + 'static,
        F: Future<Output = Resolution<V>> + Send + 'static,
    {
        let codec = self.runner.codec.clone();
        self.step_resolver = Some(Arc::new(move |name, abandoned| {
            let codec = codec.clone();
            let encode = move |resolution: Resolution<V>| resolution.map(|value| codec.encode(&value));
            resolver(name, abandoned).map(encode).boxed()
        }));
    }

    /// Runs `work` once, and returns its stored value in every later attempt. `step` is a name, or a [`Step`] with options.
    ///
    /// If the step is abandoned and no resolver decides, the call fails until an operator resolves the key `KEY#name`.
    ///
    /// # Errors
    /// **Any error ends the attempt,** and so does a step that panics or is dropped. For a fallback, let the step *return* its
    /// failure as a value. Steps need [`resumable`](crate::ExecutorBuilder::resumable).
    pub async fn step<T, E, F>(
        &self,
        step: impl Into<Step<'_>>,
        work: impl FnOnce() -> F,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        F: Future<Output = Result<T, E>>,
    {
        self.run(step.into(), None::<NoResolver<T>>, work).await
    }

    /// Like [`step`](Self::step) with [`Step::repeatable`].
    ///
    /// **Use it only if the provider deduplicates, or if the effect is harmless twice, even at the same time.**
    ///
    /// # Errors
    /// See [`step`](Self::step).
    pub async fn repeatable_step<T, E, F>(
        &self,
        step: impl Into<Step<'_>>,
        work: impl FnOnce() -> F,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        F: Future<Output = Result<T, E>>,
    {
        self.step(step.into().repeatable(), work).await
    }

    /// Like [`step`](Self::step), but `resolver` finds out whether an abandoned run of the step took effect. A repeatable step
    /// asks it only after [`Step::repeat_for`].
    ///
    /// # Errors
    /// See [`step`](Self::step).
    pub async fn step_with_resolver<T, E, D, F>(
        &self,
        step: impl Into<Step<'_>>,
        resolver: impl FnMut(AbandonedOperation) -> D,
        work: impl FnOnce() -> F,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        D: Future<Output = Resolution<T>>,
        F: Future<Output = Result<T, E>>,
    {
        self.run(step.into(), Some(resolver), work).await
    }

    async fn run<T, E, D, F>(
        &self,
        step: Step<'_>,
        mut own_resolver: Option<impl FnMut(AbandonedOperation) -> D>,
        work: impl FnOnce() -> F,
    ) -> Result<T, StepError>
    where
        T: Serialize + DeserializeOwned,
        E: Into<WorkError>,
        D: Future<Output = Resolution<T>>,
        F: Future<Output = Result<T, E>>,
    {
        let name = step.name;
        let (running, age) = match self.admit(&step) {
            Ok(admitted) => admitted,
            Err(error) => return Err(self.end_attempt(name, NotCompleted::Failed(error)).await),
        };
        let resolver = |mut abandoned: AbandonedOperation| {
            (abandoned.key, abandoned.full_key) = (self.key().to_vec(), Arc::clone(&self.claim.key));
            let own_resolution = own_resolver.as_mut().map(|resolver| resolver(abandoned.clone()));
            async move {
                match (own_resolution, &self.step_resolver) {
                    (Some(resolution), _) => resolution.await.map(|value| self.runner.codec.encode(&value)),
                    (None, Some(resolver)) => resolver(name.to_owned(), abandoned).await,
                    (None, None) => Resolution::Unknown,
                }
            }
        };
        let work = |_| async {
            // Another step can end the attempt while this one waits for BEGIN.
            if self.progress.has_failed() {
                return Err(ExecuteError::NoEffect(
                    Arc::new(StepError::AttemptEnded) as SharedError
                ));
            }
            // The attempt ends at once. Otherwise another step could begin while this one waits for its ABORT.
            work().await.map_err(|error| {
                let error: WorkError = error.into();
                self.progress
                    .fail(name, NotCompleted::Failed(error.clone().into_execute_error()));
                error.into_execute_error()
            })
        };
        let plan = self.plan(&step, age);
        let reason = match self.runner.run(plan, resolver, work).await {
            // Another attempt may have stored another value.
            Ok(Outcome::Executed { stored: false, .. }) => {
                NotCompleted::Failed(ExecuteError::HoldLost { cause: None })
            }
            Err(ExecuteError::Work(error)) => return Err(StepError::Work(name.to_owned(), error)),
            Err(ExecuteError::NoEffect(error)) => return Err(StepError::NoEffect(name.to_owned(), error)),
            result => match NotCompleted::unless_done(result, self.claim.hold) {
                Ok(value) => {
                    running.succeed();
                    return Ok(value);
                }
                Err(reason) => reason.without_value(),
            },
        };
        Err(self.end_attempt(name, reason).await)
    }

    fn admit<'a>(&'a self, step: &Step<'a>) -> Result<(RunningStep<'a>, Age), ExecuteError<(), SharedError>> {
        if self.hold.is_lost() {
            return Err(ExecuteError::HoldLost { cause: None });
        }
        step.check().map_err(ExecuteError::Invalid)?;
        if self.claim.owner_kind != OwnerKind::Resumable {
            let text = "a step needs a resumable executor, because a resolver could complete the operation without its remaining steps";
            return Err(ExecuteError::Invalid(Error::invalid(text)));
        }
        let Some(age) = self.age else {
            let text = "the store has not sent the age of the operation";
            return Err(ExecuteError::Store(Error::new(ErrorKind::Protocol, text, false)));
        };
        let running = self.progress.start(step.name).map_err(ExecuteError::Invalid)?;
        Ok((running, age))
    }

    fn plan(&self, step: &Step<'_>, age: Age) -> Plan {
        let claim = StepClaim {
            name: step.name,
            input: step.fingerprint,
            retention: self.step_retention,
            age,
            repeat_for: step.repeatable.limit(),
        };
        Plan {
            claim: self.runner.settler.claim_step(&self.claim, &claim),
            renewal: Renewal::With(Arc::clone(&self.hold)),
            // A failed repeatable step stays pending too. Otherwise it would run again after `repeat_for`.
            abort_on_error: false,
            span: tracing::info_span!("idem_step", outcome = tracing::field::Empty),
        }
    }

    async fn end_attempt(&self, name: &str, reason: NotCompleted<(), SharedError>) -> StepError {
        if let NotCompleted::Failed(ExecuteError::HoldLost { cause }) = &reason {
            self.hold.lose(cause.clone());
        }
        self.progress.fail(name, reason);
        // After a lost hold, the executor drops the work here.
        tokio::task::yield_now().await;
        StepError::AttemptEnded
    }
}
