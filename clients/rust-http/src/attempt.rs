//! One attempt: BEGIN, the handler, COMPLETE. It runs in its own task and can outlive its client.
//!
//! ```text
//! BEGIN ─┬─ conflict ──▶ 409 or 422
//!        ├─ pending ───▶ 409 with Retry-After
//!        ├─ abandoned ─▶ 409, or the resolver decides: replay, BEGIN again, or 409
//!        ├─ completed ─▶ replay
//!        ├─ error ─────▶ 503, or 500 if the stored response cannot be decrypted
//!        └─ acquired ──▶ handler ─┬─ timeout, unstorable response ────────▶ 500; the record stays pending
//!                                 ├─ error or panic ──────────────────────▶ passed on; the record stays pending
//!                                 ├─ response with an `Effect` ───────────▶ the response; ABORT for `Effect::None`
//!                                 └─ response ─▶ COMPLETE ─┬─ 1 ──────────▶ the response
//!                                                          ├─ 0 ──────────▶ 500
//!                                                          └─ no reply ───▶ 503
//! ```
//!
//! Invariants
//! * The handler is never retried. The [`Settler`](idem_client::Settler) settles commands whose reply is lost.
//! * A response is stored before it is sent, unless `store_status` or an `Effect` excludes it. Once the handler has
//!   started, only these send ABORT. After a failure, the handler may already have taken effect.
//! * The handler is cancelled before a resolver can see its operation as abandoned.
//! * A client disconnect does not cancel the attempt. Otherwise its record would stay pending until the deadline.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, response};
use http_body::Body;
use idem_client::{Admission, Age, Attempt, Claim, Error, ErrorKind, RESOLUTIONS_MAX, Resolution, Store};
use idem_http_format::envelope::{StoredResponse, first_response};
use tokio::time::{Instant, timeout};
use tower_service::Service;

use crate::body::capture;
use crate::extensions::{Effect, Reused};
use crate::layer_body::LayerBody;
use crate::observe::Outcome;
use crate::operation::OperationKey;
use crate::policy::{Policy, Settings};
use crate::principal::Principal;
use crate::problem::Problem;
use crate::resolver::{AbandonedRequest, Resolver};

/// A valid request with its buffered body.
pub(crate) struct Accepted {
    pub(crate) operation: OperationKey,
    pub(crate) caller: Caller,
    pub(crate) age: Option<Age>,
    pub(crate) request: Request<Bytes>,
}

/// The parts of the storage key that a resolver gets.
pub(crate) struct Caller {
    pub(crate) key: String,
    pub(crate) principal: Principal,
    pub(crate) scope: String,
}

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
}

/// The handler's response.
enum Handled<B> {
    Captured(response::Parts, Bytes),
    Excluded(Effect, Response<B>),
}

/// Runs one attempt.
///
/// # Errors
/// An error from the inner service's `poll_ready` or `call` is returned unchanged.
pub(crate) async fn run<S, Inner, RequestBody, B>(
    policy: Arc<Policy<S>>,
    accepted: Accepted,
    inner: Inner,
) -> Result<Finished<B>, Inner::Error>
where
    S: Store,
    Inner: Service<Request<LayerBody<RequestBody>>, Response = Response<B>>,
    B: Body,
{
    let settings = &policy.settings;
    let problem = |outcome, problem| Ok(Finished::problem(outcome, problem, settings));
    let Accepted {
        operation,
        caller,
        age,
        mut request,
    } = accepted;
    match admit(&policy, &operation, &caller, age, &mut request).await {
        Ok(Admission::Acquired(attempt)) => run_handler(settings, attempt, inner, request).await,
        Ok(Admission::Pending) => problem(Outcome::Pending, Problem::Pending),
        Ok(Admission::Abandoned(abandoned)) if abandoned.is_forgotten() => {
            problem(Outcome::Abandoned, Problem::Forgotten)
        }
        Ok(Admission::Abandoned(_)) => problem(Outcome::Abandoned, Problem::Abandoned),
        Ok(Admission::Conflict) => {
            let mut response = Problem::Reused.response(settings);
            response.extensions_mut().insert(Reused(operation));
            Ok(Finished::buffered(Outcome::Conflict, response))
        }
        Ok(Admission::Completed(stored)) => match StoredResponse::decode(stored) {
            Ok(stored) => Ok(Finished::buffered(
                Outcome::Replayed,
                stored.into_replay(settings.replay_header.as_ref()),
            )),
            Err(error) => problem(Outcome::Failed, Problem::Envelope(error)),
        },
        Err((outcome, reason)) => problem(outcome, reason),
    }
}

/// Sends BEGIN. If the operation is abandoned, applies the decision of the resolver. Adds the operation to `request`.
async fn admit<S: Store>(
    policy: &Policy<S>,
    key: &OperationKey,
    caller: &Caller,
    age: Option<Age>,
    request: &mut Request<Bytes>,
) -> Result<Admission<S>, (Outcome, Problem)> {
    let settings = &policy.settings;
    let refused = |command, error| {
        log_store_error(settings, command, &error);
        match error.kind() {
            ErrorKind::KeyDestroyed => (Outcome::Failed, Problem::KeyDestroyed),
            ErrorKind::Undecryptable => (Outcome::Failed, Problem::Undecryptable),
            ErrorKind::KeyUnavailable => (Outcome::Unavailable, Problem::KeyUnavailable),
            _ => (Outcome::Unavailable, Problem::StoreUnavailable),
        }
    };
    let operation = |claim: &Claim| key.stored_with(claim.fingerprint());
    let (storage_key, fingerprint) = (key.storage_key().as_bytes(), key.fingerprint().as_bytes());
    let claim = policy.settler.claim(
        storage_key,
        fingerprint,
        settings.retention,
        Some(settings.effective_hold()),
    );
    let mut claim = claim.await.map_err(|error| refused("BEGIN", error))?;
    claim.owner_kind = settings.owner_kind;
    if settings.keep_unresolved {
        claim.keep(age);
    }
    let begun = policy.settler.begin(&mut claim).await;
    let mut admission = begun.map_err(|error| refused("BEGIN", error))?;
    request.extensions_mut().insert(operation(&claim));
    for _ in 0..RESOLUTIONS_MAX {
        let (Admission::Abandoned(abandoned), Some(resolver)) = (&admission, &settings.resolver) else {
            break;
        };
        let found = AbandonedRequest {
            operation: operation(&claim),
            key: caller.key.clone(),
            principal: caller.principal.clone(),
            scope: caller.scope.clone(),
            request: request.clone(),
            since: abandoned.since,
            forgotten: abandoned.is_forgotten(),
        };
        let resolution = match decide(settings, resolver, found).await {
            Ok(Resolution::Unknown) => break,
            Ok(resolution) => resolution,
            Err(problem) => return Err((Outcome::Failed, problem)),
        };
        let resolved = policy.settler.resolve(&mut claim, abandoned, resolution).await;
        admission = resolved.map_err(|error| refused("resolve", error))?;
        request.extensions_mut().insert(operation(&claim));
    }
    Ok(admission)
}

/// Asks the resolver, and encodes its response for the store.
async fn decide(
    settings: &Settings,
    resolver: &Resolver,
    found: AbandonedRequest,
) -> Result<Resolution<Bytes>, Problem> {
    let resolving = resolver(found, settings.max_response_bytes);
    match timeout(settings.response_timeout, resolving).await {
        Ok(Ok(Resolution::Completed((parts, body)))) => {
            let stored = StoredResponse::new(&parts, body, &settings.replay_headers);
            Ok(Resolution::Completed(
                stored.map_err(Problem::Envelope)?.encode().into(),
            ))
        }
        Ok(Ok(Resolution::RunAgain)) => Ok(Resolution::RunAgain),
        Ok(Ok(Resolution::Unknown)) | Err(_) => Ok(Resolution::Unknown),
        Ok(Err(error)) => Err(Problem::Unstorable(error)),
    }
}

async fn run_handler<S, Inner, RequestBody, B>(
    settings: &Settings,
    attempt: Attempt<S>,
    mut inner: Inner,
    request: Request<Bytes>,
) -> Result<Finished<B>, Inner::Error>
where
    S: Store,
    Inner: Service<Request<LayerBody<RequestBody>>, Response = Response<B>>,
    B: Body,
{
    let failed = |problem| Ok(Finished::problem(Outcome::Failed, problem, settings));
    let (limit, too_slow) = time_limit(settings, &attempt);
    let mut has_started = false;
    // The timeout cancels the handler. Otherwise a stuck handler would hold its permit forever.
    let handled = timeout(limit, async {
        poll_fn(|context| inner.poll_ready(context)).await?;
        has_started = true;
        let response = inner.call(request.map(LayerBody::buffered)).await?;
        if let Some(effect) = response.extensions().get::<Effect>() {
            return Ok(Ok(Handled::Excluded(*effect, response)));
        }
        let captured = capture(response, settings.max_response_bytes).await;
        Ok(captured.map(|(parts, body)| Handled::Captured(parts, body)))
    });
    let failure = match handled.await {
        Ok(Ok(Ok(Handled::Captured(parts, body)))) => {
            return Ok(store_response(settings, attempt, parts, body).await);
        }
        Ok(Ok(Ok(Handled::Excluded(effect, response)))) => {
            return Ok(exclude(settings, attempt, effect, response).await);
        }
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
    // Unless it is kept, a record that is held for its whole retention expires without being abandoned.
    let can_be_abandoned = settings.keep_unresolved || settings.effective_hold() < settings.retention;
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

/// Returns a response without storing it.
async fn exclude<S: Store, B>(
    settings: &Settings,
    attempt: Attempt<S>,
    effect: Effect,
    mut response: Response<B>,
) -> Finished<B> {
    let outcome = match effect {
        Effect::None => {
            release(settings, attempt).await;
            Outcome::NotStored
        }
        Effect::Unknown => Outcome::Failed,
    };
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

/// Sends COMPLETE with the handler's response, or ABORT if `store_status` excludes its status.
async fn store_response<S: Store, B>(
    settings: &Settings,
    attempt: Attempt<S>,
    parts: response::Parts,
    body: Bytes,
) -> Finished<B> {
    let problem = |outcome, problem| Finished::problem(outcome, problem, settings);
    let marker = settings.replay_header.as_ref();
    // The handler has run, so only a stored response is safe after a panic.
    if !catch_unwind(AssertUnwindSafe(|| (settings.store_status)(parts.status))).unwrap_or(true) {
        release(settings, attempt).await;
        return Finished::buffered(Outcome::NotStored, first_response(parts, body, marker));
    }
    let (envelope, body) = match StoredResponse::new(&parts, body, &settings.replay_headers) {
        Ok(stored) => stored.into_envelope(),
        Err(error) => return problem(Outcome::Failed, Problem::Envelope(error)),
    };
    match attempt.complete(envelope).await {
        Ok(true) => Finished::buffered(Outcome::Executed, first_response(parts, body, marker)),
        Ok(false) => problem(Outcome::Failed, Problem::CompletionRefused),
        Err(error) => {
            log_store_error(settings, "COMPLETE", &error);
            problem(Outcome::Unavailable, Problem::CompletionUnknown)
        }
    }
}

/// The message names the store's address. [`Error`] forbids keys and values in it.
fn log_store_error(settings: &Settings, command: &'static str, error: &Error) {
    if settings.instrumented {
        tracing::warn!(
            command,
            kind = ?error.kind(),
            may_have_run = error.may_have_run(),
            "a command to the idempotency store failed: {error}"
        );
    }
}
