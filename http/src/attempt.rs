//! One attempt: BEGIN, the handler, COMPLETE. It runs in its own task and can outlive its client.
//!
//! ```text
//! BEGIN ─┬─ conflict ──▶ 409 or 422
//!        ├─ pending ───▶ 409 with Retry-After
//!        ├─ completed ─▶ replay
//!        ├─ error ─────▶ 503
//!        └─ acquired ──▶ handler ─┬─ panic, timeout, unstorable response ─▶ 500; the record stays pending
//!                                 └─ response ─▶ COMPLETE ─┬─ 1 ──────────▶ the response
//!                                                          ├─ 0 ──────────▶ 500
//!                                                          └─ error ──────▶ 503
//! ```
//!
//! Invariants
//! * No step is retried.
//! * A response is stored before it is sent, unless `store_status` excludes it. Only that case sends ABORT. After a
//!   failure, the handler may already have taken effect.
//! * A client disconnect does not cancel the attempt. Otherwise its record would stay pending until the deadline.

use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response, response};
use http_body::Body;
use http_body_util::Full;
use idem_client::{Begin, Error, OwnerToken, Store};
use tower_service::Service;

use crate::body::capture;
use crate::observe::Outcome;
use crate::operation::OperationKey;
use crate::policy::{Policy, Settings};
use crate::problem::Problem;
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
/// An error from the inner service's `poll_ready` or `call` is returned unchanged. The record stays pending.
pub(crate) async fn run<S, Inner, B>(
    policy: Arc<Policy<S>>,
    operation: OperationKey,
    mut inner: Inner,
    request: Request<Full<Bytes>>,
) -> Result<Finished, Inner::Error>
where
    S: Store,
    Inner: Service<Request<Full<Bytes>>, Response = Response<B>>,
    B: Body,
{
    let settings = &policy.settings;
    let problem = |outcome, problem| Ok(Finished::problem(outcome, problem, settings));
    // With a shared token, one attempt could complete the record of another.
    let owner = match OwnerToken::random() {
        Ok(owner) => owner,
        Err(error) => {
            log_store_error(settings, "BEGIN", &error);
            return problem(Outcome::Unavailable, Problem::StoreUnavailable);
        }
    };
    let key = operation.storage_key().as_bytes();
    let fingerprint = operation.fingerprint().as_bytes();
    let reply = policy
        .store
        .begin(key, fingerprint, owner.as_bytes(), settings.retention)
        .await;
    match reply {
        Ok(Begin::Acquired) => {}
        Ok(Begin::Pending) => return problem(Outcome::Pending, Problem::Pending),
        Ok(Begin::Conflict) => return problem(Outcome::Conflict, Problem::Reused),
        Ok(Begin::Completed(stored)) => {
            return match StoredResponse::decode(stored) {
                Ok(stored) => Ok(Finished {
                    outcome: Outcome::Replayed,
                    response: stored.into_replay(settings.replay_header.as_ref()),
                }),
                Err(error) => problem(Outcome::Failed, Problem::Stored(error)),
            };
        }
        Err(error) => {
            log_store_error(settings, "BEGIN", &error);
            return problem(Outcome::Unavailable, Problem::StoreUnavailable);
        }
    }

    let handled = tokio::time::timeout(settings.response_timeout, async {
        poll_fn(|context| inner.poll_ready(context)).await?;
        let response = inner.call(request).await?;
        Ok(capture(response, settings.max_response_bytes).await)
    });
    // The timeout cancels the handler. Otherwise a stuck handler would hold its permit forever.
    match handled.await {
        Ok(Ok(Ok((parts, body)))) => Ok(store_response(&policy, &operation, owner, parts, body).await),
        Ok(Ok(Err(error))) => problem(Outcome::Failed, Problem::Unstorable(error)),
        Ok(Err(error)) => Err(error),
        Err(_) => problem(Outcome::Failed, Problem::Timeout),
    }
}

/// Sends COMPLETE with the handler's response, or ABORT if `store_status` excludes its status.
async fn store_response<S: Store>(
    policy: &Policy<S>,
    operation: &OperationKey,
    owner: OwnerToken,
    parts: response::Parts,
    body: Bytes,
) -> Finished {
    let settings = &policy.settings;
    let problem = |outcome, problem| Finished::problem(outcome, problem, settings);
    let key = operation.storage_key().as_bytes();
    let fingerprint = operation.fingerprint().as_bytes();
    let marker = settings.replay_header.as_ref();
    if !(settings.store_status)(parts.status) {
        // A failed ABORT must not hide the response. The record then stays pending until its deadline.
        if let Err(error) = policy.store.abort(key, fingerprint, owner.as_bytes()).await {
            log_store_error(settings, "ABORT", &error);
        }
        return Finished {
            outcome: Outcome::NotStored,
            response: first_response(parts, body, marker),
        };
    }
    let (envelope, body) = match StoredResponse::new(&parts, body) {
        Ok(stored) => stored.into_envelope(),
        Err(error) => return problem(Outcome::Failed, Problem::Unstorable(error)),
    };
    let completed = policy
        .store
        .complete(key, fingerprint, owner.as_bytes(), &envelope)
        .await;
    match completed {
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
