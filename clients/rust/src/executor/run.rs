//! The path of one record, for a call and for a step: BEGIN, the work, COMPLETE.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::{Instrument, Span};

use super::error::ExecuteError;
use super::hold::Hold;
use super::outcome::Outcome;
use super::settings::AbandonedOperation;
use crate::codec::{Codec, CodecError};
use crate::settler::{Admission, Age, Attempt, Claim, RESOLUTIONS_MAX, Resolution, Settler};
use crate::store::Store;
use crate::validate;

/// A resolver's decision, with its value in the codec's format.
pub(super) type Decision = Resolution<Result<Vec<u8>, CodecError>>;

/// What differs between calls and steps.
pub(super) struct Plan {
    pub(super) claim: Claim,
    pub(super) renewal: Renewal,
    pub(super) abort_on_error: bool,
    /// Gets the field `outcome`.
    pub(super) span: Span,
}

pub(super) enum Renewal {
    /// A call is renewed for this long.
    For(Duration),
    /// A step follows the hold of its operation.
    With(Arc<Hold>),
}

/// What the work of an acquired record can know about it.
pub(super) struct Grant {
    pub(super) claim: Claim,
    pub(super) fence: Option<u64>,
    pub(super) age: Option<Age>,
    pub(super) hold: Option<Arc<Hold>>,
}

#[derive(Clone, Debug)]
pub(super) struct Runner<S, C> {
    pub(super) settler: Settler<S>,
    pub(super) codec: C,
    pub(super) prefix_bytes: usize,
}

impl<S: Store, C: Codec> Runner<S, C> {
    pub(super) async fn run<T, E, D, F>(
        &self,
        plan: Plan,
        resolver: impl FnMut(AbandonedOperation) -> D,
        work: impl FnOnce(Grant) -> F,
    ) -> Result<Outcome<T>, ExecuteError<T, E>>
    where
        T: Serialize + DeserializeOwned,
        D: Future<Output = Decision>,
        F: Future<Output = Result<T, ExecuteError<T, E>>>,
    {
        let span = plan.span.clone();
        let result = self
            .run_in_span(plan, resolver, work)
            .instrument(span.clone())
            .await;
        span.record(
            "outcome",
            result.as_ref().map_or_else(ExecuteError::kind, Outcome::name),
        );
        result
    }

    async fn run_in_span<T, E, D, F>(
        &self,
        mut plan: Plan,
        resolver: impl FnMut(AbandonedOperation) -> D,
        work: impl FnOnce(Grant) -> F,
    ) -> Result<Outcome<T>, ExecuteError<T, E>>
    where
        T: Serialize + DeserializeOwned,
        D: Future<Output = Decision>,
        F: Future<Output = Result<T, ExecuteError<T, E>>>,
    {
        let attempt = match self.begin(&mut plan, resolver).await? {
            Admission::Acquired(attempt) => attempt,
            Admission::Pending => return Ok(Outcome::Pending),
            Admission::Abandoned(abandoned) => {
                return Ok(Outcome::Abandoned {
                    forgotten: abandoned.is_forgotten(),
                    owner: abandoned.owner,
                    since: abandoned.since,
                });
            }
            Admission::Conflict => return Ok(Outcome::Conflict),
            Admission::Completed(bytes) => {
                let value = self.codec.decode(&bytes);
                return Ok(Outcome::Replayed {
                    value: value.map_err(|error| ExecuteError::Undecodable { error })?,
                });
            }
        };
        let (attempt, value) = run_work(plan, attempt, work).await?;
        let result = match self.storable::<T>(self.codec.encode(&value)) {
            Ok(result) => result,
            Err(error) => return Err(ExecuteError::Unstorable { value, error }),
        };
        match attempt.complete(result).await {
            Ok(stored) => Ok(Outcome::Executed { value, stored }),
            Err(error) if error.is_rejection() => Err(ExecuteError::Unstorable {
                value,
                error: error.into(),
            }),
            Err(error) => Err(ExecuteError::Unsettled { value, error }),
        }
    }

    /// Sends BEGIN, and passes an abandoned record to the resolver.
    async fn begin<T: Serialize + DeserializeOwned, E, D: Future<Output = Decision>>(
        &self,
        plan: &mut Plan,
        mut resolver: impl FnMut(AbandonedOperation) -> D,
    ) -> Result<Admission<S>, ExecuteError<T, E>> {
        let claim = &mut plan.claim;
        let mut admission = self.settler.begin(claim).await;
        for _ in 0..RESOLUTIONS_MAX {
            let Ok(Admission::Abandoned(abandoned)) = &admission else {
                break;
            };
            let decision = resolver(AbandonedOperation {
                key: claim.key[self.prefix_bytes..].to_vec(),
                full_key: Arc::clone(&claim.key),
                fingerprint: claim.fingerprint.clone(),
                owner: abandoned.owner.clone(),
                since: abandoned.since,
                forgotten: abandoned.is_forgotten(),
            });
            let resolution = match decision.await {
                Resolution::Completed(encoded) => match self.storable::<T>(encoded) {
                    Ok(result) => Resolution::Completed(result),
                    Err(error) => return Err(ExecuteError::Undecodable { error }),
                },
                Resolution::RunAgain => Resolution::RunAgain,
                Resolution::Unknown => break,
            };
            admission = self.settler.resolve(claim, abandoned, resolution).await;
        }
        admission.map_err(ExecuteError::from_begin)
    }

    /// Checks an encoded value. Storing an undecodable one would make every repeat fail until the record expires.
    fn storable<T: Serialize + DeserializeOwned>(
        &self,
        encoded: Result<Vec<u8>, CodecError>,
    ) -> Result<Bytes, CodecError> {
        let result = encoded?;
        validate::result(&result)?;
        self.codec.decode::<T>(&result)?;
        // The settler's memory bound does not count spare capacity.
        Ok(result.into_boxed_slice().into())
    }
}

/// Runs the work of an acquired attempt, and aborts the record if the work certainly had no effect.
async fn run_work<S: Store, T, E, F: Future<Output = Result<T, ExecuteError<T, E>>>>(
    plan: Plan,
    mut attempt: Attempt<S>,
    work: impl FnOnce(Grant) -> F,
) -> Result<(Attempt<S>, T), ExecuteError<T, E>> {
    let hold = attempt.hold_until().zip(plan.claim.hold).map(|(end, length)| {
        Arc::new(match &plan.renewal {
            Renewal::For(renew_for) => Hold::new(end - length, length, *renew_for),
            Renewal::With(operation) => operation.for_step(end - length),
        })
    });
    let is_lost = || hold.as_deref().is_some_and(Hold::is_lost);
    let lost = || ExecuteError::HoldLost {
        cause: hold.as_deref().and_then(Hold::cause),
    };
    // The settler logs and repeats a failed ABORT. Its error must not hide the reason for the ABORT.
    if is_lost() {
        drop(attempt.abort().await);
        return Err(lost());
    }
    attempt.set_abort_on_drop(plan.abort_on_error);
    let grant = Grant {
        claim: plan.claim,
        fence: attempt.fence(),
        age: attempt.age(),
        hold: hold.clone(),
    };
    // This future is dropped before the attempt, so the work has stopped when ABORT is sent.
    let work = AssertUnwindSafe(async { work(grant).await }).catch_unwind();
    let ended = match &hold {
        Some(hold) => hold.run(&attempt, work).await,
        None => Some(work.await),
    };
    // After the hold, a resolver may already be deciding about the record.
    let may_abort = plan.abort_on_error && ended.is_some() && !is_lost();
    // The work can have passed its operation to another task.
    hold.iter().for_each(|hold| hold.lose(None));
    let failure = match ended {
        Some(Ok(Ok(value))) => {
            attempt.set_abort_on_drop(false);
            return Ok((attempt, value));
        }
        Some(Ok(Err(error))) => Ok(error),
        Some(Err(panic)) => Err(panic),
        None => Ok(lost()),
    };
    let aborts = may_abort || matches!(failure, Ok(ExecuteError::NoEffect(_)));
    attempt.set_abort_on_drop(aborts);
    if aborts {
        drop(attempt.abort().await);
    }
    Err(failure.unwrap_or_else(|panic| resume_unwind(panic)))
}
