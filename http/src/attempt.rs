//! One attempt: BEGIN, the handler, COMPLETE. It runs in its own task and can outlive its client.
//!
//! ```text
//! BEGIN ─┬─ conflict ──▶ 409 or 422
//!        ├─ pending ───▶ 409 with Retry-After
//!        ├─ abandoned ─▶ 409, or the resolver decides: replay, BEGIN again, or 409
//!        ├─ completed ─▶ replay
//!        ├─ error ─────▶ 503
//!        └─ acquired ──▶ handler ─┬─ panic, timeout, unstorable response ─▶ 500; the record stays pending
//!                                 └─ response ─▶ COMPLETE ─┬─ 1 ──────────▶ the response
//!                                                          ├─ 0 ──────────▶ 500
//!                                                          └─ no reply ───▶ 503
//! ```
//!
//! Invariants
//! * The handler is never retried. The [`Settler`](idem_client::Settler) settles commands whose reply is lost.
//! * A response is stored before it is sent, unless `store_status` excludes it. Once the handler has started, only that
//!   case sends ABORT. After a failure, the handler may already have taken effect.
//! * The handler is cancelled before a resolver can see its operation as abandoned.
//! * A client disconnect does not cancel the attempt. Otherwise its record would stay pending until the deadline.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, response};
use http_body::Body;
use http_body_util::Full;
use idem_client::{Admission, Attempt, Error, Operation, Resolution, Store};
use tokio::time::{Instant, timeout};
use tower_service::Service;

use crate::body::capture;
use crate::observe::Outcome;
use crate::operation::OperationKey;
use crate::policy::{Policy, Settings};
use crate::problem::Problem;
use crate::resolver::AbandonedRequest;
use crate::stored_response::{StoredResponse, first_response};

/// The result of an attempt.
pub(crate) struct Finished {
    pub(crate) outcome: Outcome,
    pub(crate) response: Response<Full<Bytes>>,
}

impl Finished {
    pub(crate) fn problem(outcome: Outcome, problem: Problem, settings: &Settings) -> Finished {
        Finished {
            outcome,
            response: problem.response(settings),
        }
    }
}

/// Runs one attempt.
///
/// # Errors
/// An error from the inner service's `poll_ready` or `call` is returned unchanged.
pub(crate) async fn run<S, Inner, B>(
    policy: Arc<Policy<S>>,
    operation: OperationKey,
    inner: Inner,
    request: Request<Bytes>,
) -> Result<Finished, Inner::Error>
where
    S: Store,
    Inner: Service<Request<Full<Bytes>>, Response = Response<B>>,
    B: Body,
{
    let settings = &policy.settings;
    let problem = |outcome, problem| Ok(Finished::problem(outcome, problem, settings));
    match admit(&policy, &operation, &request).await {
        Ok(Admission::Acquired(attempt)) => run_handler(settings, attempt, inner, request).await,
        Ok(Admission::Pending) => problem(Outcome::Pending, Problem::Pending),
        Ok(Admission::Abandoned(_)) => problem(Outcome::Abandoned, Problem::Abandoned),
        Ok(Admission::Conflict) => problem(Outcome::Conflict, Problem::Reused),
        Ok(Admission::Completed(stored)) => match StoredResponse::decode(stored) {
            Ok(stored) => Ok(Finished {
                outcome: Outcome::Replayed,
                response: stored.into_replay(settings.replay_header.as_ref()),
            }),
            Err(error) => problem(Outcome::Failed, Problem::Stored(error)),
        },
        Err((outcome, reason)) => problem(outcome, reason),
    }
}

/// Sends BEGIN. If the operation is abandoned, applies the decision of the resolver.
async fn admit<S: Store>(
    policy: &Policy<S>,
    key: &OperationKey,
    request: &Request<Bytes>,
) -> Result<Admission<S>, (Outcome, Problem)> {
    let settings = &policy.settings;
    let operation = Operation {
        key: key.storage_key().as_bytes(),
        fingerprint: key.fingerprint().as_bytes(),
        retention: settings.retention,
        hold: Some(settings.effective_hold()),
    };
    let unavailable = |command, error| {
        log_store_error(settings, command, &error);
        (Outcome::Unavailable, Problem::StoreUnavailable)
    };
    let admission = policy.settler.begin(operation).await;
    let admission = admission.map_err(|error| unavailable("BEGIN", error))?;
    let (Admission::Abandoned(abandoned), Some(resolver)) = (&admission, &settings.resolver) else {
        return Ok(admission);
    };
    let found = AbandonedRequest {
        operation: key.clone(),
        request: request.clone(),
        since: abandoned.since,
    };
    let resolution = timeout(
        settings.response_timeout,
        resolver(found, settings.max_response_bytes),
    )
    .await
    .unwrap_or(Ok(Resolution::Unknown))
    .map_err(|error| (Outcome::Failed, Problem::Unstorable(error)))?;
    let admission = policy.settler.resolve(operation, abandoned, resolution).await;
    admission.map_err(|error| unavailable("resolve", error))
}

async fn run_handler<S, Inner, B>(
    settings: &Settings,
    attempt: Attempt<S>,
    mut inner: Inner,
    request: Request<Bytes>,
) -> Result<Finished, Inner::Error>
where
    S: Store,
    Inner: Service<Request<Full<Bytes>>, Response = Response<B>>,
    B: Body,
{
    let failed = |problem| Ok(Finished::problem(Outcome::Failed, problem, settings));
    let (limit, too_slow) = time_limit(settings, &attempt);
    let mut has_started = false;
    // The timeout cancels the handler. Otherwise a stuck handler would hold its permit forever.
    let handled = timeout(limit, async {
        poll_fn(|context| inner.poll_ready(context)).await?;
        has_started = true;
        let response = inner.call(request.map(Full::new)).await?;
        Ok(capture(response, settings.max_response_bytes).await)
    });
    let failure = match handled.await {
        Ok(Ok(Ok((parts, body)))) => return Ok(store_response(settings, attempt, parts, body).await),
        Ok(Ok(Err(error))) => failed(Problem::Unstorable(error)),
        Ok(Err(error)) => Err(error),
        Err(_) => failed(too_slow),
    };
    if !has_started {
        release(settings, attempt).await;
    }
    failure
}

/// The time that the handler may take, and the problem that reports an overrun.
fn time_limit<S: Store>(settings: &Settings, attempt: &Attempt<S>) -> (Duration, Problem) {
    // A record that is held for its whole retention expires without being abandoned.
    let can_be_abandoned = settings.effective_hold() < settings.retention;
    match attempt
        .hold_until()
        .map(|end| end.saturating_duration_since(Instant::now()))
    {
        Some(left) if can_be_abandoned && left < settings.response_timeout => (left, Problem::HoldEnded),
        _ => (settings.response_timeout, Problem::Timeout),
    }
}

/// Sends ABORT. The settler repeats an unanswered ABORT, so a failure does not change the response.
async fn release<S: Store>(settings: &Settings, attempt: Attempt<S>) {
    if let Err(error) = attempt.abort().await {
        log_store_error(settings, "ABORT", &error);
    }
}

/// Sends COMPLETE with the handler's response, or ABORT if `store_status` excludes its status.
async fn store_response<S: Store>(
    settings: &Settings,
    attempt: Attempt<S>,
    parts: response::Parts,
    body: Bytes,
) -> Finished {
    let problem = |outcome, problem| Finished::problem(outcome, problem, settings);
    let marker = settings.replay_header.as_ref();
    if !(settings.store_status)(parts.status) {
        release(settings, attempt).await;
        return Finished {
            outcome: Outcome::NotStored,
            response: first_response(parts, body, marker),
        };
    }
    let (envelope, body) = match StoredResponse::new(&parts, body) {
        Ok(stored) => stored.into_envelope(),
        Err(error) => return problem(Outcome::Failed, Problem::Unstorable(error)),
    };
    match attempt.complete(envelope).await {
        Ok(true) => Finished {
            outcome: Outcome::Executed,
            response: first_response(parts, body, marker),
        },
        Ok(false) => problem(Outcome::Failed, Problem::CompletionRefused),
        Err(error) => {
            log_store_error(settings, "COMPLETE", &error);
            problem(Outcome::Unavailable, Problem::CompletionUnknown)
        }
    }
}

/// Logs only the error kind, because the message of a custom store could contain a key.
fn log_store_error(settings: &Settings, command: &'static str, error: &Error) {
    if settings.instrumented {
        tracing::warn!(
            command,
            kind = ?error.kind(),
            may_have_run = error.may_have_run(),
            "a command to the idempotency store failed"
        );
    }
}
