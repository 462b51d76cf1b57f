//! Decides whether a request is covered or passes through.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::request::Parts;
use http::{HeaderName, HeaderValue, Request};
use hyper::body::Incoming;
use tokio::sync::OwnedSemaphorePermit;

use crate::config::Options;
use crate::cors::Cors;
use crate::covered::Covered;
use crate::failure::Failure;
use crate::headers::{self, Peer};
use crate::limits::Limits;
use crate::passthrough::{Passthrough, WebSocket};
use crate::permits::Permits;
use crate::reply::{Problem, Reply};
use crate::skip::SkippedPaths;
use crate::store::ReloadableStore;
use crate::tls::Certificates;
use crate::upstream::Upstream;
use crate::watched::Upload;

/// Any stranger can send a request without a key, and that must not crowd other warnings out of the log.
const MISSING_KEY_WARNING_EVERY: Duration = Duration::from_secs(60);

pub(crate) struct Gateway {
    pub(crate) covered: Covered,
    passthrough: Passthrough,
    permits: Permits,
    upstream: Arc<Upstream>,
    key_header: HeaderName,
    require_key: bool,
    missing_key_logged_at: Mutex<Option<Instant>>,
    skipped: SkippedPaths,
    cors_origins: Vec<HeaderValue>,
}

impl Gateway {
    pub(crate) fn new(
        store: ReloadableStore,
        certificates: &Arc<Certificates>,
        options: &Options,
    ) -> Result<Gateway, Failure> {
        Problem::register_counters();
        let upstream = Arc::new(Upstream::new(&options.upstream, certificates, options));
        Ok(Gateway {
            covered: Covered::new(Arc::clone(&upstream), store, certificates, options)?,
            passthrough: Passthrough::new(Arc::clone(&upstream), options),
            permits: Permits::new(Limits::of(options)),
            upstream,
            key_header: options.key_header.clone(),
            require_key: options.require_key,
            missing_key_logged_at: Mutex::default(),
            skipped: SkippedPaths::new(&options.skip),
            cors_origins: options.cors_origins.clone(),
        })
    }

    /// `slot` is the connection's share of `--max-connections`.
    pub(crate) async fn handle(
        &self,
        request: Request<Incoming>,
        peer: &Peer,
        slot: &Arc<OwnedSemaphorePermit>,
    ) -> Reply {
        let (parts, body) = request.into_parts();
        let cors = Cors::of(&parts, &self.cors_origins);
        let mut reply = self
            .route(parts, body, peer, slot)
            .await
            .unwrap_or_else(Problem::reply);
        if let Some(cors) = cors {
            cors.apply(&mut reply);
        }
        reply
    }

    async fn route(
        &self,
        mut parts: Parts,
        body: Incoming,
        peer: &Peer,
        slot: &Arc<OwnedSemaphorePermit>,
    ) -> Result<Reply, Problem> {
        // These two come first, because `Connection` can name any header for removal.
        let (is_covered, websocket) = (self.covers(&parts), WebSocket::requested(&mut parts, slot));
        let host = headers::prepare(&mut parts, peer, self.upstream.authority())?;
        let body = Upload::upload(body, parts.version);
        let request = Request::from_parts(parts, body);
        if is_covered {
            // A login gets the auth-url's 401 before the layer looks for its key, so the warning cannot wait for that.
            if !request.headers().contains_key(&self.key_header) {
                self.warn_of_missing_key();
            }
            let permit = self.permits.covered(&peer.permits)?;
            let _waiting = peer.permits.awaits_response.try_acquire();
            // Without the box, every request would carry this larger future.
            let reply = Box::pin(self.covered.handle(request, host, peer)).await;
            Ok(reply.map(|body| permit.attach(body)))
        } else {
            let permit = self.permits.passing(&peer.permits)?;
            self.passthrough.forward(request, websocket, permit).await
        }
    }

    fn warn_of_missing_key(&self) {
        let mut logged_at = self
            .missing_key_logged_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if logged_at.is_none_or(|at| at.elapsed() >= MISSING_KEY_WARNING_EVERY) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                "refusing a request without the header {}; if its route needs no key, such as a login, name its path with --skip. \
                 This line appears at most once a minute",
                self.key_header
            );
        }
    }

    fn covers(&self, request: &Parts) -> bool {
        // Some backends read `post` as POST. The layer replies 405 to it.
        let method = request.method.as_str();
        ["POST", "PUT", "PATCH", "DELETE"]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(method))
            && (self.require_key || request.headers.contains_key(&self.key_header))
            && !self.skipped.contains(request.uri.path())
    }
}
