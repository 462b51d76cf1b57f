//! One call of an executor: its options, and the four ways to run it.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::IdempotentExecutor;
use super::abandoned::AbandonedOperation;
use super::error::{CallError, Failure};
use super::operation::Operation;
use super::outcome::{Outcome, Returns};
use crate::codec::{Codec, Json};
use crate::confirmer::{Age, Claim, Resolution};
use crate::error::Error;
use crate::fingerprint::Fingerprint;
use crate::label::Label;
use crate::store::Store;
use crate::validate;

pub(super) type Resolver<'a, T, E> =
    Box<dyn FnMut(AbandonedOperation) -> BoxFuture<'a, Result<Resolution<T>, E>> + Send + 'a>;
pub(super) type ErrorFilter<'a, E> = Box<dyn FnOnce(&E) -> bool + Send + 'a>;

/// One call of an executor, whose work returns `Result<T, E>`. [`IdempotentExecutor::call`] creates it.
///
/// ```
/// # use idem_client::{IdempotentExecutor, MemoryStore, Resolution};
/// # struct Sms { id: String }
/// # #[derive(Debug)] enum SendError { RateLimited, Timeout }
/// # async fn send(_: &Sms) -> Result<String, SendError> { Ok("message 1".to_owned()) }
/// # async fn find(_: &Sms) -> Result<Option<String>, SendError> { Ok(None) }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// # let (once, sms) = (IdempotentExecutor::builder(MemoryStore::new(), "sms:").build().unwrap(), Sms { id: "17".into() });
/// let sent = once
///     .call(&sms.id, None)
///     .no_effect_for(|error| matches!(error, SendError::RateLimited))
///     .resolve_abandoned(async |_| Ok(find(&sms).await?.map_or(Resolution::RunAgain, Resolution::Completed)))
///     .run_once(|| send(&sms))
///     .await;
/// # assert_eq!(sent.unwrap(), "message 1"); }
/// ```
#[must_use = "a call does nothing before `run_once` or a similar method"]
pub struct Call<'a, T, E, S, C = Json> {
    pub(super) executor: &'a IdempotentExecutor<S, C>,
    pub(super) full_key: Arc<[u8]>,
    fingerprint: Fingerprint<'a>,
    pub(super) name: Cow<'a, str>,
    note: Cow<'a, str>,
    created_at: Option<SystemTime>,
    pub(super) retention: Duration,
    pub(super) resolver: Option<Resolver<'a, T, E>>,
    pub(super) no_effect_for: Option<ErrorFilter<'a, E>>,
    needs_fence: bool,
    /// The server has stored the value of this call's resolver.
    pub(super) is_resolved: bool,
}

/// Omits the key.
impl<T, E, S, C> fmt::Debug for Call<'_, T, E, S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").finish_non_exhaustive()
    }
}

impl<S: Store, C: Codec> IdempotentExecutor<S, C> {
    /// Prepares a call, which [`Call::run_once`] then runs.
    ///
    /// * `key` identifies the operation and must not be empty. With the prefix, it has at most 4096 bytes.
    /// * `fingerprint` identifies the request's contents in 1 to 128 bytes. Pass `None` if the key alone is enough.
    pub fn call<'a, T, E>(
        &'a self,
        key: impl AsRef<[u8]>,
        fingerprint: impl Into<Fingerprint<'a>>,
    ) -> Call<'a, T, E, S, C> {
        Call {
            executor: self,
            full_key: [&self.options.key_prefix, key.as_ref()].concat().into(),
            fingerprint: fingerprint.into(),
            name: Cow::default(),
            note: Cow::default(),
            created_at: None,
            retention: self.options.retention,
            resolver: None,
            no_effect_for: None,
            needs_fence: false,
            is_resolved: false,
        }
    }
}

impl<'a, T, E, S, C> Call<'a, T, E, S, C> {
    /// Sets the kind of operation, such as `charge`. A [sweep](IdempotentExecutor::sweep) and `idemctl` select unfinished operations
    /// by their name, so do not put an id into it. Default: empty.
    pub fn name(mut self, name: impl Into<Cow<'a, str>>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets a text for the resolver and the operator, such as an order's number. The record keeps it unencrypted until the operation
    /// is completed. If the name and the note have more than 256 bytes together, the call fails with [`Failure::Invalid`].
    ///
    /// A `tracing` span has no trace id. To store one, begin the note with `trace=`, its 32 hexadecimal digits, and a space.
    pub fn note(mut self, note: impl Into<Cow<'a, str>>) -> Self {
        self.note = note.into();
        self
    }

    /// Sets the *resolver*, which finds out whether abandoned work took effect, for example by asking the payment provider. Without
    /// it, the operation stays abandoned until an operator resolves it.
    ///
    /// The resolver has no time limit, and several calls may run their resolvers for the same operation. One call runs it a second
    /// time if, after `RunAgain`, the server may have forgotten a later attempt. Its error changes nothing on the server, and the
    /// call fails with [`Failure::Resolver`]. Read the warning at [`Resolution::RunAgain`].
    pub fn resolve_abandoned<F>(
        mut self,
        mut resolver: impl FnMut(AbandonedOperation) -> F + Send + 'a,
    ) -> Self
    where
        F: Future<Output = Result<Resolution<T>, E>> + Send + 'a,
    {
        self.resolver = Some(Box::new(move |abandoned| resolver(abandoned).boxed()));
        self
    }

    /// Selects the errors that the work cannot return after its first effect, such as a provider's 429. Such an error frees the key,
    /// so that a retry runs at once, and the call fails with [`Failure::Work`].
    ///
    /// **Never select a timeout, or every error,** because the work may then have taken effect. Do not unwrap the [`CallError`] of an
    /// inner call either: it says nothing about the effects that this work had before that call.
    ///
    /// If another attempt may have run the work, the key stays pending. The call then fails with [`Failure::HoldLost`] after a lost
    /// hold, and with [`Failure::NoEffect`] in a repeat.
    pub fn no_effect_for(mut self, has_no_effect: impl FnOnce(&E) -> bool + Send + 'a) -> Self {
        self.no_effect_for = Some(Box::new(has_no_effect));
        self
    }

    /// Sets when the operation was created: from 2001 to 60 s in the future. Needs
    /// [`keep_unresolved`](crate::ExecutorBuilder::keep_unresolved).
    ///
    /// Without it, a retry runs again once its record has expired or was lost in a restore. With it, such a retry is
    /// abandoned and `forgotten`, and so is a first attempt that is older than nine tenths of the retention.
    ///
    /// **It must be the same in every delivery, and not after the first attempt.** Take it from the payload, because a message
    /// that is published again gets a new timestamp.
    pub fn created_at(mut self, created_at: SystemTime) -> Self {
        self.created_at = Some(created_at);
        self
    }

    /// Overrides [`ExecutorBuilder::retention`](crate::ExecutorBuilder::retention), and has its range.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.retention = retention;
        self
    }
}

impl<T, E, S, C> Call<'_, T, E, S, C>
where
    T: Serialize + DeserializeOwned,
    E: 'static,
    S: Store,
    C: Codec,
{
    /// Returns the value of `work`, which ran in this call or in an earlier one. A consumer can acknowledge every `Ok`.
    ///
    /// Dropping the future cancels the work; see [`abort_on_error`](crate::ExecutorBuilder::abort_on_error). Dropping it during BEGIN
    /// or COMPLETE leaves no key pending. A panic in `work` propagates to the caller.
    ///
    /// # Errors
    /// [`CallError::retryable`] says whether a consumer should deliver its message again.
    pub async fn run_once<F>(mut self, work: impl FnOnce() -> F) -> Result<T, CallError<T, E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let outcome = self.run(Returns::Value, |_| work()).await;
        self.value_of(outcome)
    }

    /// Like [`run_once`](Self::run_once), but returns the [`Outcome`]. **`Ok` does not mean that the work ran.**
    ///
    /// # Errors
    /// The call has no outcome. Its [`Failure`] is never `Pending`, `Abandoned`, `Conflict` or `Superseded`.
    pub async fn execute_once<F>(mut self, work: impl FnOnce() -> F) -> Result<Outcome<T>, CallError<T, E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let outcome = self.run(Returns::Outcome, |_| work()).await;
        outcome.map_err(|failure| self.error(failure))
    }

    /// Like [`run_once`](Self::run_once), but passes an [`Operation`] to the work.
    ///
    /// ```
    /// # use idem_client::{Error, IdempotentExecutor, MemoryStore};
    /// # async fn transfer(bank_key: String, fence: u64) -> Result<u64, Error> { Ok(7) }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let once = IdempotentExecutor::builder(MemoryStore::new(), "payout:").build()?;
    /// let paid = once.call("payout-17", None).run_operation(|op| async move {
    ///     transfer(op.derive("bank")?, op.fence()).await
    /// });
    /// assert_eq!(paid.await?, 7);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`run_once`](Self::run_once).
    pub async fn run_operation<F>(mut self, work: impl FnOnce(Operation) -> F) -> Result<T, CallError<T, E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let outcome = self.run_with_operation(Returns::Value, work).await;
        self.value_of(outcome)
    }

    /// Like [`run_operation`](Self::run_operation), but returns the [`Outcome`]. **`Ok` does not mean that the work ran.**
    ///
    /// # Errors
    /// See [`execute_once`](Self::execute_once).
    pub async fn execute_operation<F>(
        mut self,
        work: impl FnOnce(Operation) -> F,
    ) -> Result<Outcome<T>, CallError<T, E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let outcome = self.run_with_operation(Returns::Outcome, work).await;
        outcome.map_err(|failure| self.error(failure))
    }

    async fn run_with_operation<F>(
        &mut self,
        returns: Returns,
        work: impl FnOnce(Operation) -> F,
    ) -> Result<Outcome<T>, Failure<T, E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.needs_fence = true;
        let (full_key, prefix_bytes) = (Arc::clone(&self.full_key), self.prefix_bytes());
        let work = |fence| work(Operation::new(full_key, prefix_bytes, fence));
        self.run(returns, work).await
    }

    fn value_of(self, outcome: Result<Outcome<T>, Failure<T, E>>) -> Result<T, CallError<T, E>> {
        let failure = match outcome {
            Ok(Outcome::Executed { value, .. } | Outcome::Replayed { value }) => return Ok(value),
            Ok(Outcome::Pending { retry_after }) => Failure::Pending { retry_after },
            Ok(Outcome::Abandoned {
                owner,
                since,
                forgotten,
            }) => Failure::Abandoned {
                owner,
                since,
                forgotten,
            },
            Ok(Outcome::Conflict) => Failure::Conflict,
            Err(failure) => failure,
        };
        Err(self.error(failure))
    }

    fn error(&self, failure: Failure<T, E>) -> CallError<T, E> {
        CallError::new(Arc::clone(&self.full_key), self.prefix_bytes(), failure)
    }

    pub(super) fn prefix_bytes(&self) -> usize {
        self.executor.options.key_prefix.len()
    }

    /// Validates here, so that `Failure::Store` always means a failure of the store.
    pub(super) async fn claim(&mut self) -> Result<Claim, Failure<T, E>> {
        let (options, fingerprint) = (&self.executor.options, self.fingerprint.as_bytes());
        self.validate().map_err(Failure::Invalid)?;
        let age = self.created_at.map(Age::since).transpose();
        let age = age.map_err(Failure::Invalid)?;
        let label = Label::new(self.name.as_bytes(), self.note.as_bytes()).map_err(Failure::Invalid)?;
        let confirmer = &self.executor.confirmer;
        let claim = confirmer.claim(&self.full_key, fingerprint, self.retention, Some(options.hold));
        let mut claim = claim.await.map_err(Failure::before_work)?;
        claim.fence = self.needs_fence;
        claim.label = label;
        if options.keep_unresolved {
            claim.keep(age);
        }
        if let Some(limit) = options.repeatable.limit() {
            claim.repeat_for(limit);
        }
        Ok(claim)
    }

    fn validate(&self) -> Result<(), Error> {
        let options = &self.executor.options;
        // An empty key usually means a missing id, and would merge unrelated calls into one operation.
        if self.full_key.len() == self.prefix_bytes() {
            return Err(Error::invalid("the key is empty; pass the id of the operation"));
        }
        validate::new_key_length(self.full_key.len())?;
        validate::token("fingerprint", self.fingerprint.as_bytes())?;
        validate::retention_ms(self.retention, options.max_retention)?;
        options.check_renewal(self.retention)?;
        if self.created_at.is_some() && !options.keep_unresolved {
            return Err(Error::invalid("created_at needs keep_unresolved"));
        }
        Ok(())
    }
}
