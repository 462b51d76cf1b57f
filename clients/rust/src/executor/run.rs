//! The path of one call: BEGIN, the work, COMPLETE.

use std::panic::{AssertUnwindSafe, resume_unwind};

use bytes::Bytes;
use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tracing::Instrument;

use super::IdempotentExecutor;
use super::call::Call;
use super::error::Failure;
use super::hold::Hold;
use super::outcome::{Outcome, Returns};
use super::work_error::take_no_effect;
use crate::codec::{Codec, CodecError};
use crate::confirmer::{Admission, Attempt, Claim, Pauses, count_outcome};
use crate::error::ErrorKind;
use crate::store::Store;
use crate::validate;

impl<T, E, S, C> Call<'_, T, E, S, C>
where
    T: Serialize + DeserializeOwned,
    E: 'static,
    S: Store,
    C: Codec,
{
    /// `work` gets the fencing token, or 0 if the call needs none.
    pub(super) async fn run<F: Future<Output = Result<T, E>>>(
        &mut self,
        returns: Returns,
        work: impl FnOnce(u64) -> F,
    ) -> Result<Outcome<T>, Failure<T, E>> {
        let claim = self.claim().await?;
        let name = Some(&*self.name).filter(|name| !name.is_empty());
        let span = tracing::info_span!("idem_execute_once", name, outcome = tracing::field::Empty);
        let result = self.run_in_span(claim, returns, work);
        let result = result.instrument(span.clone()).await;
        let outcome = match &result {
            Ok(_) if self.is_resolved => "resolved",
            Ok(outcome) => outcome.name(),
            Err(failure) => failure.kind(),
        };
        span.record("outcome", outcome);
        if matches!(result, Ok(_) | Err(Failure::Superseded { .. })) {
            count_outcome(outcome);
        }
        result
    }

    async fn run_in_span<F: Future<Output = Result<T, E>>>(
        &mut self,
        mut claim: Claim,
        returns: Returns,
        work: impl FnOnce(u64) -> F,
    ) -> Result<Outcome<T>, Failure<T, E>> {
        let executor = self.executor;
        let attempt = match self.begin(&mut claim).await? {
            Admission::Acquired(attempt) => attempt,
            Admission::Pending => {
                let retry_after = executor.options.hold;
                return Ok(Outcome::Pending { retry_after });
            }
            Admission::Abandoned(abandoned) => {
                return Ok(Outcome::Abandoned {
                    forgotten: abandoned.is_forgotten(),
                    owner: abandoned.owner,
                    since: abandoned.since,
                });
            }
            Admission::Conflict => return Ok(Outcome::Conflict),
            Admission::Completed(bytes) => {
                let value = executor.codec.decode(&bytes);
                return Ok(Outcome::Replayed {
                    value: value.map_err(|error| Failure::Undecodable { error })?,
                });
            }
        };
        let (attempt, value) = self.run_work(&claim, attempt, work).await?;
        let result = match executor.encode(&value) {
            Ok(result) => result,
            Err(error) => return Err(Failure::Unstorable { value, error }),
        };
        let (owner, work_ended) = (attempt.owner().to_vec(), Instant::now());
        let stored = match attempt.complete(result).await {
            Ok(stored) => stored,
            Err(error) if error.is_rejection() => {
                let error = error.into();
                return Err(Failure::Unstorable { value, error });
            }
            Err(error) => return Err(Failure::Unconfirmed { value, error }),
        };
        let must_inspect = !stored && returns == Returns::Value;
        if must_inspect && executor.is_superseded(&claim.key, &owner, work_ended).await {
            return Err(Failure::Superseded { value });
        }
        Ok(Outcome::Executed { value, stored })
    }

    /// Runs the work of an acquired attempt, and aborts the record if the operation certainly had no effect.
    async fn run_work<F: Future<Output = Result<T, E>>>(
        &mut self,
        claim: &Claim,
        mut attempt: Attempt<S>,
        work: impl FnOnce(u64) -> F,
    ) -> Result<(Attempt<S>, T), Failure<T, E>> {
        let options = &self.executor.options;
        let renew_for = options.renew_for(self.retention);
        let (end, length) = attempt
            .hold_until()
            .zip(claim.hold)
            .expect("a call's claim has a hold");
        let hold = Hold::new(end - length, length, renew_for);
        attempt.set_abort_on_drop(options.abort_on_error);
        let fence = attempt.fence();
        // This future is dropped before the attempt, so the work has stopped when ABORT is sent.
        let work = AssertUnwindSafe(async { work(fence).await }).catch_unwind();
        let ended = hold.run(&attempt, work).await;
        attempt.set_abort_on_drop(false);
        // After the hold, a resolver may already be deciding about the record, so nothing sends ABORT.
        let is_lost = ended.is_none() || hold.has_ended();
        let lost = |error| Failure::HoldLost {
            cause: hold.cause(),
            error,
        };
        let (failure, has_no_effect) = match ended {
            Some(Ok(Ok(value))) => return Ok((attempt, value)),
            Some(Ok(Err(mut error))) => {
                let is_marked = take_no_effect(&mut error);
                let has_no_effect =
                    is_marked || self.no_effect_for.take().is_some_and(|selects| selects(&error));
                let stays_pending = attempt.is_takeover();
                let failure = match has_no_effect {
                    true if is_lost => lost(Some(error)),
                    true if is_marked || stays_pending => Failure::NoEffect { error, stays_pending },
                    _ => Failure::Work(error),
                };
                (Ok(failure), has_no_effect)
            }
            Some(Err(panic)) => (Err(panic), false),
            None => (Ok(lost(None)), false),
        };
        if is_lost {
            attempt.report_dropped();
        }
        let aborts = (has_no_effect || options.abort_on_error) && !is_lost;
        attempt.set_abort_on_drop(aborts);
        if aborts {
            // The confirmer logs and repeats a failed ABORT. Its error must not hide the reason for the ABORT.
            drop(attempt.abort().await);
        }
        Err(failure.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<S: Store, C: Codec> IdempotentExecutor<S, C> {
    /// Also decodes the result. Storing an undecodable one would make every repeat fail until the record expires.
    pub(super) fn encode<T: Serialize + DeserializeOwned>(&self, value: &T) -> Result<Bytes, CodecError> {
        let result = self.codec.encode(value)?;
        validate::result(&result)?;
        self.codec.decode::<T>(&result)?;
        // The confirmer's memory bound does not count spare capacity.
        Ok(result.into_boxed_slice().into())
    }

    /// Whether another attempt has the record whose COMPLETE got `0`.
    ///
    /// Without a record, or without an answer, the call must return its value. A retry could find the key free, and run the work again.
    async fn is_superseded(&self, key: &[u8], owner: &[u8], work_ended: Instant) -> bool {
        let confirm_for = self.options.confirmer.confirm_for;
        let time_left = confirm_for.saturating_sub(work_ended.elapsed());
        let mut pauses = Pauses::within(time_left);
        let reply = timeout(time_left, async {
            loop {
                match self.confirmer.store().inspect(key).await {
                    Err(error) if error.is_unanswered() && pauses.sleep().await => {}
                    reply => return reply.map_err(|error| error.kind()),
                }
            }
        });
        match reply.await.unwrap_or(Err(ErrorKind::Timeout)) {
            Ok(record) => record.is_some_and(|record| record.owner != owner),
            Err(kind) => {
                tracing::warn!(
                    ?kind,
                    "the server did not store a result, and INSPECT failed; another attempt may have run the work too"
                );
                false
            }
        }
    }
}
