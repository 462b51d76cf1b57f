//! The service: validates a request and spawns its [`attempt`].
//!
//! The checks run in this order: method, login, key, creation time, body, note. The service reads the body only if the checks before it pass.
//!
//! The service is always ready. An attempt waits for the inner service only when the handler must run. An inner
//! concurrency limit therefore does not delay replays or rejections, and slow uploads do not count against it.

use std::fmt;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::header::{ACCEPT_ENCODING, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response};
use http_body::Body;
use idem_client::Store;
use idem_client::internal::Age;
use tower_service::Service;
use tracing::Instrument;

use crate::admission::{Accepted, Caller};
use crate::attempt::{self, Finished};
use crate::body::read_request;
use crate::fingerprint::{Fingerprint, original_uri, too_long};
use crate::key::{self, KeyError};
use crate::label;
use crate::layer_body::LayerBody;
use crate::observe::{Outcome, OutcomeRecorder};
use crate::operation::OperationKey;
use crate::policy::Policy;
use crate::principal::Principal;
use crate::problem::Problem;

/// The service that an [`IdempotencyLayer`](crate::IdempotencyLayer) creates.
pub struct IdempotencyService<S, Inner> {
    pub(crate) policy: Arc<Policy<S>>,
    pub(crate) inner: Inner,
}

impl<S, Inner: Clone> Clone for IdempotencyService<S, Inner> {
    fn clone(&self) -> Self {
        IdempotencyService {
            policy: Arc::clone(&self.policy),
            inner: self.inner.clone(),
        }
    }
}

impl<S, Inner: fmt::Debug> fmt::Debug for IdempotencyService<S, Inner> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotencyService")
            .field("inner", &self.inner)
            .finish_non_exhaustive()
    }
}

type ServiceResult<B, E> = Result<Response<LayerBody<B>>, E>;

/// The response future of [`IdempotencyService`]. Dropping it does not cancel an attempt that has started.
pub type ResponseFuture<B, E> = Pin<Box<dyn Future<Output = ServiceResult<B, E>> + Send>>;

impl<S, Inner, RequestBody, ResponseBody> Service<Request<RequestBody>> for IdempotencyService<S, Inner>
where
    S: Store,
    Inner:
        Service<Request<LayerBody<RequestBody>>, Response = Response<ResponseBody>> + Clone + Send + 'static,
    Inner::Future: Send,
    Inner::Error: Send + 'static,
    RequestBody: Body + Send + 'static,
    RequestBody::Data: Send,
    RequestBody::Error: Send,
    ResponseBody: Body + Send + 'static,
    ResponseBody::Data: Send,
    ResponseBody::Error: Send,
{
    type Response = Response<LayerBody<ResponseBody>>;
    type Error = Inner::Error;
    type Future = ResponseFuture<ResponseBody, Inner::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<RequestBody>) -> Self::Future {
        // Cloning is correct here: both futures call `poll_ready` on the clone.
        let (settings, mut inner) = (&self.policy.settings, self.inner.clone());
        if settings.key_required || request.headers().contains_key(&settings.key_header) {
            Box::pin(handle(Arc::clone(&self.policy), inner, request))
        } else {
            let policy = Arc::clone(&self.policy);
            Box::pin(async move {
                let Ok(operation) = OperationKey::random() else {
                    return Ok(Problem::Randomness
                        .response(&policy.settings)
                        .map(LayerBody::buffered));
                };
                request.extensions_mut().insert(operation);
                poll_fn(|context| inner.poll_ready(context)).await?;
                let response = inner.call(request.map(LayerBody::untouched)).await?;
                Ok(response.map(LayerBody::untouched))
            })
        }
    }
}

async fn handle<S, Inner, RequestBody, ResponseBody>(
    policy: Arc<Policy<S>>,
    inner: Inner,
    request: Request<RequestBody>,
) -> ServiceResult<ResponseBody, Inner::Error>
where
    S: Store,
    Inner: Service<Request<LayerBody<RequestBody>>, Response = Response<ResponseBody>> + Send + 'static,
    Inner::Future: Send,
    Inner::Error: Send + 'static,
    RequestBody: Body + Send + 'static,
    RequestBody::Data: Send,
    RequestBody::Error: Send,
    ResponseBody: Body + Send + 'static,
    ResponseBody::Data: Send,
    ResponseBody::Error: Send,
{
    let reply = |problem: Problem| Ok(problem.response(&policy.settings).map(LayerBody::buffered));
    let mut recorder = OutcomeRecorder::new(policy.settings.instrumented);
    let accepted = match accept(&policy, request).await {
        Ok(accepted) => accepted,
        Err(problem) => {
            recorder.set(Outcome::Refused);
            return reply(problem);
        }
    };
    recorder.set_name(&accepted.label);
    let Ok(permit) = Arc::clone(&policy.permits).try_acquire_owned() else {
        recorder.set(Outcome::Unavailable);
        return reply(Problem::TooManyInFlight);
    };

    let span = recorder.span();
    let attempt = {
        let policy = Arc::clone(&policy);
        async move {
            // An attempt counts as failed until another outcome is set.
            recorder.set(Outcome::Failed);
            let finished = attempt::run(policy, accepted, inner).await;
            if let Ok(Finished { outcome, .. }) = &finished {
                recorder.set(*outcome);
            }
            drop(permit);
            finished
        }
    };
    match tokio::spawn(attempt.instrument(span)).await {
        Ok(finished) => finished.map(|finished| finished.response),
        // Unwinding released the permit. The record stays pending, because the handler may have taken effect.
        // The application handles the panic as it would without the layer.
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => reply(Problem::Interrupted),
    }
}

/// A request extension: the key for which a layer has begun an operation.
#[derive(Clone)]
struct CoveredKey(String);

/// Validates a request, buffers its body and computes its operation key.
async fn accept<S, B>(policy: &Policy<S>, request: Request<B>) -> Result<Accepted, Problem>
where
    B: Body,
{
    let (mut parts, body) = request.into_parts();
    if ![Method::POST, Method::PUT, Method::PATCH, Method::DELETE].contains(&parts.method) {
        return Err(Problem::Method);
    }
    let (principal, scope) =
        catch_unwind(AssertUnwindSafe(|| caller(policy, &parts))).unwrap_or(Err(Problem::CallerPanicked))?;
    let key = key::parse(&parts.headers, &policy.settings.key_header).map_err(Problem::Key)?;
    let age = age(policy, &parts, &key)?;
    let content_type = content_type(&parts)?;
    if let Some(field) = too_long(original_uri(&parts), content_type) {
        return Err(Problem::FieldTooLong(field));
    }
    let body = read_request(&parts.headers, body, policy.settings.max_request_bytes)
        .await
        .map_err(Problem::Body)?;

    let uri = original_uri(&parts);
    let fingerprint = Fingerprint {
        method: parts.method.as_str(),
        path: uri.path(),
        query: uri.query(),
        content_type,
        body: &body,
        namespace: &policy.namespace,
        principal: &principal,
        scope: &scope,
    };
    let operation = OperationKey::new(
        key::storage_key(
            &policy.settings.key_prefix,
            &policy.namespace,
            &principal,
            &scope,
            &key,
        ),
        fingerprint.hex(&parts.headers),
    );
    // An outer layer with the same settings has this operation pending. With other settings, its replays would bypass
    // the authorization between both layers. A handler may still call another marked route with another key.
    if parts
        .extensions
        .get::<CoveredKey>()
        .is_some_and(|outer| outer.0 == key)
    {
        return Err(Problem::NestedLayer);
    }
    parts.extensions.insert(CoveredKey(key.clone()));
    // A retry may accept other encodings, and a missing header would allow all. An outer compression layer has already
    // seen the client's value.
    parts
        .headers
        .insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    let request = Request::from_parts(parts, body);
    Ok(Accepted {
        operation,
        caller: Caller {
            key,
            principal,
            scope,
        },
        age,
        label: label::of(policy, &request)?,
        request,
    })
}

/// Extracts and validates the principal and the scope.
fn caller<S>(policy: &Policy<S>, parts: &Parts) -> Result<(Principal, String), Problem> {
    let principal = (policy.principal)(parts)
        .filter(|principal| !principal.subject.is_empty())
        .ok_or(Problem::Unauthenticated)?;
    if !principal.fits() {
        return Err(Problem::InvalidPrincipal);
    }
    let scope = policy.scope.of(parts).ok_or(Problem::InvalidScope)?;
    Ok((principal, scope))
}

/// Returns `None` if the layer has no `created_at`. With that callback, a request without a time would run unprotected.
fn age<S>(policy: &Policy<S>, parts: &Parts, key: &str) -> Result<Option<Age>, Problem> {
    let Some(created_at) = &policy.settings.created_at else {
        return Ok(None);
    };
    let time =
        catch_unwind(AssertUnwindSafe(|| created_at(parts, key))).map_err(|_| Problem::CallerPanicked)?;
    match time.map(Age::since) {
        Some(Ok(age)) => Ok(Some(age)),
        Some(Err(_)) | None => Err(Problem::Key(KeyError::CreationTime)),
    }
}

/// Rejects a repeated `Content-Type`, because the handler could use either value.
fn content_type(parts: &Parts) -> Result<Option<&[u8]>, Problem> {
    let mut values = parts.headers.get_all(CONTENT_TYPE).iter();
    let first = values.next();
    if values.next().is_some() {
        return Err(Problem::RepeatedContentType);
    }
    Ok(first.map(HeaderValue::as_bytes))
}
