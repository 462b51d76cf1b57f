//! Runs a covered request through the layer, and decides what the backend's behaviour means for its key.
//!
//! | the backend | the client gets | the key |
//! |---|---|---|
//! | accepts no connection | 502 | is freed |
//! | resets, times out, or sends half a response | 502 or 504 | stays pending |
//! | replies with a status of `--release-status` | that response | is freed |
//! | replies with any other 5xx | that response | stays pending |
//! | replies with any other status | that response | is completed |
//!
//! With `--repeatable`, the layer also leaves a 408 or 429 pending that does not free the key, and frees none after a takeover.
//! It then also replaces a 4xx that it does not store with its own 409, except 401, 408 and 429.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Once, OnceLock};
use std::time::{Duration, Instant};

use http::header::{EXPECT, LOCATION, TRAILER};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderValue, Method, Request, StatusCode};
use idem_http::internal::{ForGateway, Unfinished};
use idem_http::{
    ConfigError, Effect, Encryption, IdempotencyLayer, KeyFile, LayerBody, OperationKey, RETENTION_CEILING,
    uuidv7_time,
};
use tokio::time::timeout;
use tower::{Layer, ServiceExt};

use crate::caller::{Caller, Callers};
use crate::config::{CreatedAt, Options, WrongOption};
use crate::failure::Failure;
use crate::headers::{self, OPERATION, Peer, operation_id};
use crate::redirects::{Redirects, Released};
use crate::reply::{Problem, Reply, boxed};
use crate::resolver::Resolver;
use crate::store::ReloadableStore;
use crate::tls::Certificates;
use crate::upstream::{Upstream, relay};
use crate::watched::Upload;

pub(crate) struct Covered {
    callers: Callers,
    layer: IdempotencyLayer<ReloadableStore>,
    redirects: Redirects,
    backend: Arc<Backend>,
    client_timeout: Duration,
    response_timeout: Duration,
}

struct Backend {
    upstream: Arc<Upstream>,
    release_status: Vec<StatusCode>,
    forward_key: bool,
    /// During a shutdown: a request that is sent later might not finish before the exit.
    send_until: OnceLock<Instant>,
}

impl Covered {
    pub(crate) fn new(
        upstream: Arc<Upstream>,
        store: ReloadableStore,
        certificates: &Arc<Certificates>,
        options: &Options,
    ) -> Result<Covered, Failure> {
        let mut builder = IdempotencyLayer::builder(
            store.clone(),
            &options.namespace,
            |request| request.extensions.get::<Caller>()?.principal.clone(),
            |request: &Parts| {
                request
                    .extensions
                    .get::<Caller>()
                    .map(|caller| caller.scope.clone())
                    .unwrap_or_default()
            },
        )
        .for_gateway(options.response_timeout)
        .key_prefix(&options.key_prefix)
        .key_header(options.key_header.clone())
        .replay_headers(options.replay_headers.iter().cloned().chain([LOCATION]))
        .profile(options.profile)
        .max_retention(RETENTION_CEILING)
        .retention(options.retention)
        .repeatable(options.repeatable)
        .retry_for(options.retry_for)
        .wait(options.wait)
        .max_request_bytes(options.max_request_bytes)
        .max_response_bytes(options.max_response_bytes)
        .max_in_flight(options.max_in_flight)
        .instrument(true);
        if let Some(hold) = options.hold {
            builder = builder.hold(hold);
        }
        if let Some(repeat_for) = options.repeat_for {
            builder = builder.repeat_for(repeat_for);
        }
        if let Some(CreatedAt::Uuidv7) = options.created_at {
            builder = builder.created_at(|_, key| uuidv7_time(key));
        }
        if let Some(keep_unresolved) = options.keep_unresolved {
            builder = builder.keep_unresolved(keep_unresolved);
        }
        let encryption = encryption(options).map_err(Failure::Usage)?;
        if let Some(encryption) = &encryption {
            builder = builder.encryption(encryption.clone());
        }
        if let Some(url) = &options.resolve_url {
            let resolver = Arc::new(Resolver::new(url, certificates, options));
            builder = builder.resolve_abandoned(move |abandoned| Arc::clone(&resolver).resolve(abandoned));
        }
        // An alert on an increase needs the series before its first event.
        for outcome in ["abandoned", "failed", "unavailable", "resolved", "run_again"] {
            metrics::counter!("idem_http_outcomes_total", "outcome" => outcome).increment(0);
        }
        let release_status = options.release_status.iter().flatten().copied().collect();
        Ok(Covered {
            callers: Callers::new(certificates, options),
            layer: builder
                .build()
                .map_err(|error| Failure::invalid_value(explain(&error), options))?,
            redirects: Redirects::new(store, encryption, options),
            backend: Arc::new(Backend {
                upstream,
                release_status,
                forward_key: options.forward_key,
                send_until: OnceLock::new(),
            }),
            client_timeout: options.client_timeout,
            response_timeout: options.response_timeout,
        })
    }

    pub(crate) async fn handle(&self, request: Request<Upload>, host: Authority, peer: &Peer) -> Reply {
        let (mut parts, body) = request.into_parts();
        let (caller, cookies) = match self.callers.identify(&parts, &host, peer).await {
            Ok(identified) => identified,
            Err(refusal) => return *refusal,
        };
        parts.extensions.insert(caller);
        let reply = self.run(parts, body).await;
        let mut reply = reply.unwrap_or_else(Problem::reply);
        cookies.add_to(reply.headers_mut());
        reply
    }

    /// Runs the request of an identified caller through the layer.
    async fn run(&self, parts: Parts, body: Upload) -> Result<Reply, Problem> {
        let (backend, progress) = (Arc::clone(&self.backend), Arc::clone(&body.progress));
        let forward = tower::service_fn(move |request| Arc::clone(&backend).forward(request));
        let mut call = pin!(
            self.layer
                .layer(forward)
                .oneshot(Request::from_parts(parts, body))
        );
        let Ok(response) = match timeout(self.client_timeout, &mut call).await {
            Ok(response) => response,
            // The layer sends BEGIN only after the whole body.
            Err(_) if progress.is_waiting() => return Err(Problem::SlowClient),
            Err(_) => call.await,
        };
        let Some(unfinished) = response.extensions().get::<Unfinished>() else {
            return Ok(self.redirects.apply(response.map(boxed)).await);
        };
        Err(match unfinished {
            Unfinished::TimedOut => Problem::UpstreamTimeout,
            Unfinished::BrokenBody => Problem::UpstreamFailed,
        })
    }

    /// The process exits after `limit`.
    pub(crate) fn begin_shutdown(&self, limit: Duration) {
        self.backend
            .send_until
            .get_or_init(|| Instant::now() + limit.saturating_sub(self.response_timeout));
    }

    /// Waits for the attempts whose clients have left, and for their COMPLETEs.
    pub(crate) async fn idle(&self) {
        self.layer.idle().await;
        self.redirects.confirmer.idle().await;
    }
}

fn encryption(options: &Options) -> Result<Option<Encryption>, String> {
    let file = options
        .encryption_key_file
        .as_ref()
        .map(KeyFile::read)
        .transpose();
    let file = file.map_err(|error| format!("--encryption-key-file: {error}"))?;
    Ok(file.map(|file| Encryption::new(file).allow_plaintext(options.allow_plaintext)))
}

/// Names the option that has the layer's invalid setting.
fn explain(error: &ConfigError) -> WrongOption {
    let names: &[&str] = match error {
        ConfigError::Namespace { .. } => &["namespace"],
        ConfigError::KeyPrefix => &["key-prefix"],
        ConfigError::Hold(_) => &["hold-ms", "retention-ms"],
        ConfigError::MaxRequestBytes(_) => &["max-request-bytes"],
        ConfigError::MaxResponseBytes(_) => &["max-response-bytes"],
        ConfigError::MaxInFlight(_) => &["max-in-flight"],
        ConfigError::ReplayHeaders(_) => &["replay-headers"],
        _ => return WrongOption::new(&[], error.to_string()),
    };
    WrongOption::new(names, format!("--{}: {error}", names[0]))
}

impl Backend {
    async fn forward(self: Arc<Self>, mut request: Request<LayerBody<Upload>>) -> Result<Reply, Infallible> {
        let operation: OperationKey = request
            .extensions_mut()
            .remove()
            .expect("the layer adds the operation");
        let id = HeaderValue::try_from(operation_id(&operation)).expect("a UUID is a valid header value");
        request.headers_mut().insert(OPERATION, id);
        let is_post = request.method() == Method::POST;
        // The layer has read the whole body, and has dropped its trailers.
        headers::remove_if(request.headers_mut(), |name| {
            name == EXPECT
                || name == TRAILER
                || headers::asks_for_retries(name)
                || !self.forward_key && headers::is_key(name)
        });
        let response = match self.send_until.get() {
            Some(end) if Instant::now() >= *end => Err(Problem::Stopping),
            _ => self.upstream.send(request.map(boxed)).await,
        };
        let (mut reply, effect) = match response {
            Ok(mut response) => match response.status() {
                status if self.release_status.contains(&status) => {
                    response.extensions_mut().insert(Released(operation));
                    (relay(response), Effect::None)
                }
                // A backend that crashes after its charge answers with a 5xx too, and so does a proxy that has lost the response.
                status if status.is_server_error() => {
                    let problem = match status {
                        StatusCode::GATEWAY_TIMEOUT => Problem::UpstreamTimeout,
                        _ => Problem::UpstreamFailed,
                    };
                    problem.count(1);
                    (relay(response), Effect::Unknown)
                }
                // A 302 after a POST is the usual redirect after the work, which clients follow with GET.
                status
                    if status == StatusCode::MOVED_PERMANENTLY || status == StatusCode::FOUND && !is_post =>
                {
                    static WARNED: Once = Once::new();
                    WARNED.call_once(|| {
                    tracing::warn!(
                        "the gateway stores the backend's {status}, so a client that follows it with the same method gets 409; \
                         redirect with 307 or 308 before the work and with 303 after it, or see --release-status"
                    );
                    });
                    return Ok(relay(response));
                }
                _ => return Ok(relay(response)),
            },
            Err(unsent @ (Problem::Unreachable | Problem::Stopping)) => (unsent.reply(), Effect::None),
            Err(problem) => (problem.reply(), Effect::Unknown),
        };
        reply.extensions_mut().insert(effect);
        Ok(reply)
    }
}
