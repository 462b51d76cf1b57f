//! The application's callback for abandoned operations.

use std::future::Future;
use std::pin::Pin;
use std::time::SystemTime;

use bytes::Bytes;
use http::{Request, Response, response};
use http_body::Body;
use idem_client::Resolution;

use crate::body::{ResponseError, capture};
use crate::operation::OperationKey;
use crate::principal::Principal;

/// The argument of the [`resolve_abandoned`](crate::Builder::resolve_abandoned) callback.
#[derive(Debug)]
#[non_exhaustive]
pub struct AbandonedRequest {
    /// Derives the same downstream keys as in the abandoned attempt.
    pub operation: OperationKey,
    /// The client's `Idempotency-Key`, without quotes.
    pub key: String,
    /// The authenticated caller.
    pub principal: Principal,
    /// The caller's tenant.
    pub scope: String,
    /// The retry that found the operation. Caller, method, path, query, content type and body equal those of the first
    /// request.
    pub request: Request<Bytes>,
    /// The end of the hold, by the server's clock.
    pub since: SystemTime,
    /// The store has no record of an attempt, but cannot rule one out; see [`created_at`](crate::Builder::created_at).
    pub forgotten: bool,
    /// The name in the record, such as `shop POST /payments/{id}`, or empty.
    pub name: String,
    /// The [`note`](crate::Builder::note) of the abandoned request, or empty. Any client of the store can have written it.
    pub note: String,
    /// The trace id of the abandoned request, as 32 hexadecimal digits, or empty.
    pub trace_id: String,
}

type Resolving =
    Pin<Box<dyn Future<Output = Result<Resolution<(response::Parts, Bytes)>, ResponseError>> + Send>>;

/// Takes the response limit in bytes, and buffers a completed response.
pub(crate) type Resolver = Box<dyn Fn(AbandonedRequest, usize) -> Resolving + Send + Sync>;

pub(crate) fn boxed<F, Fut, B>(resolve: F) -> Resolver
where
    F: Fn(AbandonedRequest) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Resolution<Response<B>>> + Send + 'static,
    B: Body<Data: Send, Error: Send> + Send + 'static,
{
    Box::new(move |abandoned, limit| {
        let resolution = resolve(abandoned);
        Box::pin(async move {
            Ok(match resolution.await {
                Resolution::Completed(response) => Resolution::Completed(capture(response, limit).await?),
                Resolution::RunAgain => Resolution::RunAgain,
                _ => Resolution::Unknown,
            })
        })
    })
}
