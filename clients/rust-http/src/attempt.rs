//! One attempt: BEGIN, the handler, COMPLETE. It runs in its own task and can outlive its client.
//!
//! ```text
//! BEGIN ─┬─ conflict ──▶ 409 or 422
//!        ├─ pending ───▶ 409 with Retry-After
//!        ├─ abandoned ─▶ a repeatable route takes it over; or the resolver decides: replay, BEGIN again, or 409
//!        ├─ completed ─▶ replay
//!        ├─ error ─────▶ 503, or 500 if the stored response cannot be decrypted
//!        └─ acquired ──▶ handler ─┬─ end of the hold, unstorable response ▶ 500; the record stays pending
//!                                 ├─ error or panic ──────────────────────▶ passed on; the record stays pending
//!                                 ├─ response that is not final ──────────▶ the response, or 409; `fate` decides, also about ABORT
//!                                 └─ response ─▶ COMPLETE ─┬─ 1 ──────────▶ the response
//!                                                          ├─ 0 ──────────▶ 500
//!                                                          └─ no reply ───▶ 503
//! ```
//!
//! Invariants
//! * The handler is never retried. The confirmer repeats commands whose reply is lost.
//! * A final response is stored before it is sent. Once the handler has started, only `store_status` and `Effect::None`
//!   send ABORT. After a failure, the handler may already have taken effect.
//! * The handler is cancelled before a resolver can see its operation as abandoned.
//! * A client disconnect does not cancel the attempt. Otherwise its record would stay pending until the deadline.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Body;
use idem_client::Store;
use idem_client::internal::{Admission, Attempt};
use idem_http_format::envelope::StoredResponse;
use tokio::time::{Instant, timeout};
use tower_service::Service;

use crate::admission::{Accepted, Admitted, admit};
use crate::extensions::{Effect, Reused};
use crate::fate::{self, Fate, Turn};
use crate::layer_body::LayerBody;
use crate::log::Log;
use crate::observe::Outcome;
use crate::policy::{Policy, Settings};
use crate::problem::Problem;
use crate::storable::Storable;

/// The result of an attempt.
pub(crate) struct Finished<B> {
    pub(crate) outcome: Outcome,
    pub(crate) response: Response<LayerBody<B>>,
}

impl<B> Finished<B> {
    fn buffered(outcome: Outcome, response: Response<Bytes>) -> Finished<B> {
        Finished {
            outcome,
            response: response.map(LayerBody::buffered),
        }
    }

    fn problem(outcome: Outcome, problem: Problem, settings: &Settings) -> Finished<B> {
        Finished::buffered(outcome, problem.response(settings))
    }

    fn unstored(outcome: Outcome, mut response: Response<B>, settings: &Settings) -> Finished<B> {
        // The effect is about this operation. An outer layer with another operation must not act on it.
        response.extensions_mut().remove::<Effect>();
        if let Some(marker) = &settings.replay_header {
            response.headers_mut().remove(marker);
        }
        Finished {
            outcome,
            response: response.map(LayerBody::untouched),
        }
    }
}

/// The handler's response, by its [`Fate`].
enum Handled<B> {
    Final(Storable),
    NoEffect(Response<B>),
    Unknown(&'static str, Response<B>),
}

/// Runs one attempt.
///
/// # Errors
/// An error from the inner service's `poll_ready` or `call` is returned unchanged.
pub(crate) async fn run<S, Inner, RequestBody, B>(
    policy: Arc<Policy<S>>,
    mut accepted: Accepted,
    inner: Inner,
) -> Result<Finished<B>, Inner::Error>
where
    S: Store,
    Inner: Service<Request<LayerBody<RequestBody>>, Response = Response<B>>,
    B: Body,
{
    let settings = &policy.settings;
    let problem = |outcome, problem| Ok(Finished::problem(outcome, problem, settings));
    let operation = accepted.operation.clone();
    let log = Log::new(
        &policy.log_rate,
        operation.storage_key(),
        accepted.request.extensions(),
    );
    let (admission, replay_outcome) = match admit(&policy, &log, &mut accepted).await {
        Ok(Admitted::Begun(admission)) => (admission, Outcome::Replayed),
        Ok(Admitted::Resolved(stored)) => (Admission::Completed(stored.into()), Outcome::Resolved),
        Err((outcome, reason)) => return problem(outcome, reason),
    };
    match admission {
        Admission::Acquired(attempt) => run_handler(settings, &log, attempt, inner, accepted.request).await,
        Admission::Pending => problem(Outcome::Pending, Problem::Pending),
        Admission::Abandoned(abandoned) if abandoned.is_forgotten() => {
            problem(Outcome::Abandoned, Problem::Forgotten)
        }
        Admission::Abandoned(_) => problem(Outcome::Abandoned, Problem::Abandoned),
        Admission::Conflict => {
            let mut response = Problem::Reused.response(settings);
            response.extensions_mut().insert(Reused(operation.clone()));
            Ok(Finished::buffered(Outcome::Conflict, response))
        }
        Admission::Completed(stored) => match StoredResponse::decode(stored) {
            Ok(stored) => Ok(Finished::buffered(
                replay_outcome,
                stored.into_replay(settings.replay_header.as_ref()),
            )),
            Err(error) => problem(Outcome::Failed, Problem::Envelope(error)),
        },
    }
}

async fn run_handler<S, Inner, RequestBody, B>(
    settings: &Settings,
    log: &Log<'_>,
    attempt: Attempt<S>,
    mut inner: Inner,
    request: Request<Bytes>,
) -> Result<Finished<B>, Inner::Error>
where
    S: Store,
    Inner: Service<Request<LayerBody<RequestBody>>, Response = Response<B>>,
    B: Body,
{
    let turn = match (settings.repeatable.is_on, attempt.is_takeover()) {
        (false, _) => Turn::Only,
        (true, false) => Turn::First,
        (true, true) => Turn::Takeover,
    };
    let (limit, too_slow) = time_limit(settings, &attempt);
    let latest_start = hold_left(&attempt).saturating_sub(settings.effective_hold() / 2);
    let mut has_started = false;
    // The timeout cancels the handler. Otherwise a stuck handler would hold its permit forever.
    let handled = timeout(limit, async {
        // After a late start, the provider could still work on this attempt's call when a resolver or a takeover begins.
        let Ok(readiness) = timeout(latest_start, poll_fn(|context| inner.poll_ready(context))).await else {
            return Ok(Err(Problem::TooManyInFlight));
        };
        readiness?;
        has_started = true;
        let response = inner.call(request.map(LayerBody::buffered)).await?;
        Ok(
            match fate::of(response.status(), effect(settings, &response), turn) {
                Fate::Complete => Storable::capture(settings, response).await.map(Handled::Final),
                Fate::Abort => Ok(Handled::NoEffect(response)),
                Fate::Pending(reason) => Ok(Handled::Unknown(reason, response)),
            },
        )
    });
    let failure = match handled.await.unwrap_or(Ok(Err(too_slow))) {
        Ok(Ok(Handled::Final(storable))) => return Ok(store(settings, log, attempt, storable).await),
        Ok(Ok(Handled::NoEffect(response))) => {
            release(log, attempt).await;
            return Ok(Finished::unstored(Outcome::NotStored, response, settings));
        }
        Ok(Ok(Handled::Unknown(reason, response))) => {
            let status = response.status();
            log.left_pending(format_args!(
                "the handler responded with {}, and {reason}",
                status.as_u16()
            ));
            if fate::is_doubtful_refusal(status, turn) {
                return Ok(Finished::problem(Outcome::Failed, Problem::Pending, settings));
            }
            return Ok(Finished::unstored(Outcome::Failed, response, settings));
        }
        Ok(Err(problem)) => Ok(problem),
        Err(error) => Err(error),
    };
    if has_started || turn == Turn::Takeover {
        log.left_pending(
            failure
                .as_ref()
                .map_or("the handler failed", |problem| problem.detail()),
        );
    } else {
        release(log, attempt).await;
    }
    failure.map(|problem| Finished::problem(Outcome::Failed, problem, settings))
}

fn hold_left<S: Store>(attempt: &Attempt<S>) -> Duration {
    let hold_until = attempt.hold_until().expect("each claim of the layer has a hold");
    hold_until.saturating_duration_since(Instant::now())
}

/// The time that the handler may take, and the problem that reports an overrun.
fn time_limit<S: Store>(settings: &Settings, attempt: &Attempt<S>) -> (Duration, Problem) {
    let left = hold_left(attempt);
    match settings.response_timeout {
        Some(timeout) if timeout <= left => (timeout, Problem::Timeout),
        _ => (left, Problem::HoldEnded),
    }
}

/// The request's effect, according to the handler or `store_status`.
fn effect<B>(settings: &Settings, response: &Response<B>) -> Option<Effect> {
    response.extensions().get::<Effect>().copied().or_else(|| {
        // The handler has run, so a panic must not free the key.
        let is_stored = catch_unwind(AssertUnwindSafe(|| (settings.store_status)(response.status())));
        (!is_stored.unwrap_or(true)).then_some(Effect::None)
    })
}

/// Sends ABORT. The confirmer repeats an unanswered ABORT, so a failure does not change the response.
async fn release<S: Store>(log: &Log<'_>, attempt: Attempt<S>) {
    if let Err(error) = attempt.abort().await {
        log.store_failed("ABORT", &error);
    }
}

/// Sends COMPLETE.
async fn store<S: Store, B>(
    settings: &Settings,
    log: &Log<'_>,
    attempt: Attempt<S>,
    storable: Storable,
) -> Finished<B> {
    match attempt.complete(storable.envelope).await {
        Ok(true) => Finished::buffered(Outcome::Executed, storable.first_response),
        Ok(false) => {
            log.warn(Problem::CompletionRefused.detail());
            Finished::problem(Outcome::Failed, Problem::CompletionRefused, settings)
        }
        Err(error) => {
            log.store_failed("COMPLETE", &error);
            Finished::problem(Outcome::Unavailable, Problem::CompletionUnknown, settings)
        }
    }
}
