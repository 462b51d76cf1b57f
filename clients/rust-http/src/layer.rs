//! The layer and its builder.
//!
//! Namespace, principal and scope are required arguments. With a default, two deployments, users or tenants could share
//! a key and read each other's responses.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::Body;
use idem_client::internal::{Confirmer, ConfirmerOptions, OwnerKind};
use idem_client::{Encryption, Resolution, Store};
use idem_http_format::headers::STORED_HEADERS;
use idem_http_format::limits::FIELD_BYTES_MAX;
use tokio::sync::Semaphore;
use tower_layer::Layer;

use crate::log::LogRate;
use crate::policy::{ConfigError, KeepUnresolved, Policy, PrincipalFn, Profile, Settings};
use crate::principal::Principal;
use crate::resolver::{self, AbandonedRequest};
use crate::scope::Scope;
use crate::service::IdempotencyService;

/// Makes a route idempotent. Clones share the store and the [`Builder::max_in_flight`] limit.
pub struct IdempotencyLayer<S> {
    policy: Arc<Policy<S>>,
}

impl<S: Store> IdempotencyLayer<S> {
    /// Creates a layer with the default settings. Opens no connection, so it succeeds while the store is down.
    ///
    /// * `namespace` identifies the deployment. Keep it the same on all nodes and across releases: after a change, every
    ///   request can run again.
    /// * `principal` returns the authenticated caller, usually from a request extension: a plain id, or a [`Principal`]. `None`
    ///   or an empty id gives 401.
    /// * `scope` is the tenant: a constant, or a closure that finds it for each request. See [`Scope`].
    ///
    /// The closures run before BEGIN, and a panic in one gives 500.
    ///
    /// # Errors
    /// The namespace or a constant scope is empty, or longer than 8192 bytes.
    pub fn new<P: Into<Principal>>(
        store: S,
        namespace: impl Into<String>,
        principal: impl Fn(&Parts) -> Option<P> + Send + Sync + 'static,
        scope: impl Into<Scope>,
    ) -> Result<Self, ConfigError> {
        Self::builder(store, namespace, principal, scope).build()
    }

    /// Like [`new`](Self::new), but returns a [`Builder`] for changing the optional settings.
    pub fn builder<P: Into<Principal>>(
        store: S,
        namespace: impl Into<String>,
        principal: impl Fn(&Parts) -> Option<P> + Send + Sync + 'static,
        scope: impl Into<Scope>,
    ) -> Builder<S> {
        Builder {
            store,
            namespace: namespace.into(),
            principal: Box::new(move |request| principal(request).map(Into::into)),
            scope: scope.into(),
            settings: Settings::default(),
        }
    }
}

impl<S> IdempotencyLayer<S> {
    /// Waits until this layer and its clones have no attempts in flight and no unconfirmed operations.
    ///
    /// The HTTP server's graceful shutdown does not wait for attempts whose clients disconnected. If the runtime drops
    /// them, their keys stay pending. Call this after the server has stopped, and allow the hold plus 20 seconds.
    /// While the store is down, the wait can last as long as the retention. Meanwhile, new requests can get 503.
    ///
    /// ```
    /// # async fn example<S: idem_client::Store>(once: idem_http::IdempotencyLayer<S>) {
    /// # use std::time::Duration;
    /// // The HTTP server has stopped.
    /// if tokio::time::timeout(Duration::from_secs(140), once.idle()).await.is_err() {
    ///     eprintln!("some results are not stored yet; their keys may stay pending");
    /// }
    /// # }
    /// ```
    pub async fn idle(&self) {
        self.policy.idle().await;
    }
}

impl<S> Clone for IdempotencyLayer<S> {
    fn clone(&self) -> Self {
        IdempotencyLayer {
            policy: Arc::clone(&self.policy),
        }
    }
}

impl<S> fmt::Debug for IdempotencyLayer<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotencyLayer")
            .field("namespace", &self.policy.namespace)
            .finish_non_exhaustive()
    }
}

impl<S, Inner> Layer<Inner> for IdempotencyLayer<S> {
    type Service = IdempotencyService<S, Inner>;

    fn layer(&self, inner: Inner) -> Self::Service {
        let policy = Arc::clone(&self.policy);
        IdempotencyService { policy, inner }
    }
}

/// The optional settings of an [`IdempotencyLayer`].
#[must_use = "call `build` to create the layer"]
pub struct Builder<S> {
    store: S,
    namespace: String,
    principal: PrincipalFn,
    scope: Scope,
    settings: Settings,
}

impl<S> fmt::Debug for Builder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").finish_non_exhaustive()
    }
}

/// The setting that only idem-gateway has.
pub trait ForGateway {
    /// Marks the records as those of idem-gateway, so that idemctl knows their derived key. The backend gets `response_timeout`, in
    /// whole milliseconds. Giving up on a backend does not stop it, so the gateway need not wait for the end of the hold.
    fn for_gateway(self, response_timeout: Duration) -> Self;
}

impl<S> ForGateway for Builder<S> {
    fn for_gateway(mut self, response_timeout: Duration) -> Self {
        self.settings.response_timeout = Some(response_timeout);
        self.settings.owner_kind = OwnerKind::Gateway;
        self
    }
}

impl<S: Store> Builder<S> {
    /// Sets the start of each storage key, so that each team can have its own ACL pattern: 1 to 128 printable ASCII characters
    /// without spaces or braces. Default: `idem:http:v1:`. After a change, every request can run again.
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.settings.key_prefix = prefix.into();
        self
    }

    /// Sets how long a response is stored: 1 ms to `max_retention` in whole milliseconds. Default: 24 hours.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.settings.retention = retention;
        self
    }

    /// Sets the upper bound of the retention: at most 90 days in whole milliseconds. Default: 7 days. The server's
    /// `idem-max-ttl-ms` must allow it too.
    pub fn max_retention(mut self, max_retention: Duration) -> Self {
        self.settings.max_retention = max_retention;
        self
    }

    /// Sets the time from BEGIN until a pending operation is abandoned: 1 ms to the retention in whole milliseconds.
    /// Default: 120 seconds, at most the retention.
    ///
    /// It is the handler's only time limit: the layer drops a handler that still runs at its end. If the inner service is not ready
    /// within the first half, the request gets 503.
    pub fn hold(mut self, hold: Duration) -> Self {
        self.settings.hold = Some(hold);
        self
    }

    /// Sets how long the record of a failed request stays. By default, it expires when no retry has come for seven days, or for the
    /// retention if that is longer. "Failed requests" in `docs/guides/http.md` says how to resolve such records.
    ///
    /// With `true`, the record stays until it is resolved. With `false`, it expires one retention after the first request, and
    /// **a retry then runs the handler again.** A response's retention then also counts from the first request.
    pub fn keep_unresolved(mut self, keep_unresolved: bool) -> Self {
        self.settings.keep_unresolved = match keep_unresolved {
            true => KeepUnresolved::Always,
            false => KeepUnresolved::No,
        };
        self
    }

    /// Sets the callback that describes a request to the resolver and the operator, for example with an order's number. The record
    /// keeps that text unencrypted until it is completed. Default: none.
    ///
    /// The record's name is the namespace, the method and axum's pattern of the route, shortened to 128 bytes. If the name and the
    /// text have more than 256 bytes together, or the callback panics, the request gets 500 before BEGIN. The layer adds the trace id
    /// of a valid `traceparent` header if it fits.
    pub fn note<F>(mut self, note: F) -> Self
    where
        F: Fn(&Request<Bytes>) -> String + Send + Sync + 'static,
    {
        self.settings.note = Some(Box::new(note));
        self
    }

    /// Promises that the handler is safe to run again: it gives the provider a [derived](crate::OperationKey::derive) key, and writes
    /// its row only once. After a failure or a crash, a retry then takes the request over when its hold has ended. Default: off.
    ///
    /// It excludes [`keep_unresolved(false)`](Self::keep_unresolved). A 5xx, 408 or 429 is sent but not stored. After a takeover, the earlier
    /// attempt may have charged, so nothing frees the key, and only a 2xx or a 402 is stored. The client then gets the layer's
    /// 409 in place of any other 4xx, except 401, 408 and 429.
    ///
    /// Follow "Make the work safe to repeat" in `docs/guides/ask-or-repeat.md`, and check the
    /// handler with [`Retry`](crate::testing::Retry).
    pub fn repeatable(mut self, repeatable: bool) -> Self {
        self.settings.repeatable.is_on = repeatable;
        self
    }

    /// Sets the age from which a [`repeatable`](Self::repeatable) request needs a resolver like any other. Default: 23 hours.
    ///
    /// Providers forget their idempotency keys too, so keep it at least two holds below their retention. Pass `Duration::MAX` for a harmless effect.
    pub fn repeat_for(mut self, repeat_for: Duration) -> Self {
        self.settings.repeatable.repeat_for = Some(repeat_for);
        self
    }

    /// Sets the callback that finds out when an operation was created, from the request and its unquoted key. [`uuidv7_time`](crate::uuidv7_time)
    /// reads the time from a key. Excludes [`keep_unresolved(false)`](Self::keep_unresolved). Default: none.
    ///
    /// A request without a record then counts as abandoned if the store may have forgotten it: it is older than nine tenths of the
    /// retention, or than the store's horizon. **The time must be the same in every retry, and not after the first request.**
    ///
    /// `None`, a time before 2001, or a time more than 60 s in the future gives 400. A panic gives 500.
    pub fn created_at<F>(mut self, created_at: F) -> Self
    where
        F: Fn(&Parts, &str) -> Option<SystemTime> + Send + Sync + 'static,
    {
        self.settings.created_at = Some(Box::new(created_at));
        self
    }

    /// Sets the callback that finds out whether an abandoned request took effect. Default: none, so retries get 409.
    ///
    /// * [`Resolution::Completed`]: the layer stores this response in the name of the old attempt and replays it.
    ///   `store_status` does not apply.
    /// * [`Resolution::RunAgain`]: the layer sends ABORT and begins again. **ABORT does not stop the old worker.** Choose
    ///   this only if that worker can no longer act, or if the provider deduplicates by operation key.
    /// * [`Resolution::Unknown`], or no decision within 30 seconds: 409.
    ///
    /// Concurrent retries each call `resolve`, and one decision takes effect. After `RunAgain`, a request calls it a second time
    /// if the store may have forgotten a later attempt. An unstorable response gives
    /// 500, and a panic propagates. The operation then stays abandoned.
    pub fn resolve_abandoned<F, Fut, B>(mut self, resolve: F) -> Self
    where
        F: Fn(AbandonedRequest) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Resolution<Response<B>>> + Send + 'static,
        B: Body<Data: Send, Error: Send> + Send + 'static,
    {
        self.settings.resolver = Some(resolver::boxed(resolve));
        self
    }

    /// Limits the request body: 1 byte to 1 MiB. Default: 64 KiB. Each request can use this much memory.
    pub fn max_request_bytes(mut self, bytes: usize) -> Self {
        self.settings.max_request_bytes = bytes;
        self
    }

    /// Limits the response body: 1 byte to 1 MiB. Default: 64 KiB. During COMPLETE, an attempt can use about four times
    /// this much memory, because the store client copies the response.
    ///
    /// A larger 3xx or 4xx is replaced by a problem document with its status. Any other larger response gives 500.
    pub fn max_response_bytes(mut self, bytes: usize) -> Self {
        self.settings.max_response_bytes = bytes;
        self
    }

    /// Limits the attempts in flight: 1 to 2^32 − 1 (2^29 − 1 on 32-bit targets). Default: 1024. Every attempt counts,
    /// because any client may disconnect. Further requests get 503 before BEGIN.
    pub fn max_in_flight(mut self, attempts: usize) -> Self {
        self.settings.max_in_flight = attempts;
        self
    }

    /// Sets `Retry-After` for 409 "in progress" and for 503. Default: 1 second.
    pub fn retry_after_seconds(mut self, seconds: u32) -> Self {
        self.settings.retry_after_seconds = seconds;
        self
    }

    /// Selects the status for a key that is reused with a different request. Default: 409.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.settings.profile = profile;
        self
    }

    /// Sets the header that marks a replay with `true`; `None` disables it. Default: `Idempotent-Replayed`. Standard
    /// headers such as `Content-Length` or `Set-Cookie` are rejected.
    pub fn replay_header(mut self, name: Option<HeaderName>) -> Self {
        self.settings.replay_header = name;
        self
    }

    /// Stores and replays these response headers. `Content-Type`, `Content-Language`, `ETag`, `Last-Modified` and the `Location` of
    /// a 2xx are always stored. Cookies, authentication, framing, hop-by-hop and `idemd-` headers are rejected.
    pub fn replay_headers(mut self, names: impl IntoIterator<Item = HeaderName>) -> Self {
        self.settings.replay_headers.clear();
        for name in names {
            if !STORED_HEADERS.contains(&name) && !self.settings.replay_headers.contains(&name) {
                self.settings.replay_headers.push(name);
            }
        }
        self
    }

    /// Sets the request header that carries the key. Default: `Idempotency-Key`.
    pub fn key_header(mut self, name: HeaderName) -> Self {
        self.settings.key_header = name;
        self
    }

    /// With `false`, a request without the key's header can run twice. Its handler gets an
    /// [`OperationKey`](crate::OperationKey) with random ids. Default: `true`, so such a request gets 400.
    pub fn key_required(mut self, is_required: bool) -> Self {
        self.settings.key_required = is_required;
        self
    }

    /// Sets how long the layer repeats BEGIN during a restart or a failover before it replies 503; see
    /// [`ExecutorBuilder::retry_for`](idem_client::ExecutorBuilder::retry_for). Default: 15 s.
    pub fn retry_for(mut self, retry_for: Duration) -> Self {
        self.settings.retry_for = Some(retry_for);
        self
    }

    /// Sets how long a duplicate waits for the first request's response before it gets 409. A waiting request counts
    /// towards `max_in_flight`. Default: zero.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.settings.wait = wait;
        self
    }

    /// Sets `WWW-Authenticate` for this layer's 401. Default: none. HTTP requires the header, so set it if
    /// unauthenticated requests can reach this layer.
    pub fn challenge(mut self, challenge: HeaderValue) -> Self {
        self.settings.challenge = Some(challenge);
        self
    }

    /// Sets the URI prefix of the problem types `missing-or-invalid`, `reused`, `in-progress` and `abandoned`. Default:
    /// `urn:idem:http:problem:`.
    pub fn problem_base(mut self, uri: impl Into<String>) -> Self {
        self.settings.problem_base = uri.into();
        self
    }

    /// Selects the statuses to store. Default: all.
    ///
    /// For an excluded status, the layer sends ABORT, so the next request with the key runs the handler again. Exclude
    /// a status only if the handler had no effect when it returns that status. After a panic in this closure, the layer stores the response.
    pub fn store_status<F>(mut self, store_status: F) -> Self
    where
        F: Fn(StatusCode) -> bool + Send + Sync + 'static,
    {
        self.settings.store_status = Box::new(store_status);
        self
    }

    /// Encrypts the stored responses and the fingerprints. Default: off.
    ///
    /// A destroyed key or a response that cannot be decrypted gives 500, and an unavailable key gives 503. The handler
    /// does not run in these cases.
    pub fn encryption(mut self, encryption: Encryption) -> Self {
        self.settings.encryption = Some(encryption);
        self
    }

    /// Enables the span `idempotent_request`, the counter `idem_http_outcomes_total` and the
    /// [executor's metrics](idem_client::IdempotentExecutor) for unconfirmed commands. The span has the route's name, and neither has other
    /// request data. Default: off.
    pub fn instrument(mut self, on: bool) -> Self {
        self.settings.instrumented = on;
        self
    }

    /// Validates the settings and creates the layer. Opens no connection.
    ///
    /// # Errors
    /// The namespace, a constant scope or a setting is out of range.
    pub fn build(self) -> Result<IdempotencyLayer<S>, ConfigError> {
        let (bytes, settings) = (self.namespace.len(), self.settings);
        if !(1..=FIELD_BYTES_MAX).contains(&bytes) {
            return Err(ConfigError::Namespace { bytes });
        }
        self.scope.check().map_err(|bytes| ConfigError::Scope { bytes })?;
        settings.check()?;
        let confirming = ConfirmerOptions {
            confirm_for: settings.patience(),
            retry_for: settings.retry_for,
            wait: settings.wait,
            instrumented: settings.instrumented,
            encryption: settings.encryption.clone(),
        };
        let policy = Policy {
            confirmer: Confirmer::new(self.store, confirming),
            namespace: self.namespace,
            principal: self.principal,
            scope: self.scope,
            log_rate: LogRate::default(),
            permits: Arc::new(Semaphore::new(settings.max_in_flight)),
            settings,
        };
        Ok(IdempotencyLayer {
            policy: Arc::new(policy),
        })
    }
}
