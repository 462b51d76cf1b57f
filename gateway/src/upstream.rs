//! The HTTP client for one server: the backend, the auth-url or the resolve-url.
//!
//! hyper-util resends a request only if it has not written any byte of it. A request is therefore sent at most once.
//!
//! The client uses only HTTP/1.1. With HTTP/2, hyper reads a stream that is reset with NO_ERROR as a complete response, and a
//! client that stops reading would stall the other requests of a shared connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::uri::{self, Authority};
use http::{HeaderValue, Method, Request, Response, Uri, Version};
use http_body::Body as _;
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use crate::config::Options;
use crate::headers;
use crate::limits::Limits;
use crate::reply::{Body, BoxError, Problem, Reply, boxed, explain};
use crate::tls::Certificates;

/// Bounds the buffers of one connection, and thus the size of a message's head.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

/// hyper's default of 100 would fail a response with many cookies, after the work has run.
pub(crate) const HEADERS_MAX: usize = 1000;

/// A response extension: a server has sent this response, so it is neither a replay nor an error of the gateway.
#[derive(Clone)]
pub(crate) struct Relayed;

type Connector = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

pub(crate) struct Upstream {
    url: Uri,
    client: Client<Connector, Body>,
}

impl Upstream {
    pub(crate) fn new(url: &Uri, certificates: &Arc<Certificates>, options: &Options) -> Upstream {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(Duration::from_secs(30)));
        let (certificates, limit) = (Arc::clone(certificates), options.connect_timeout());
        // The limit includes the TLS handshake.
        let connector = tower::service_fn(move |url: Uri| {
            let https = HttpsConnector::from((tcp.clone(), certificates.client()));
            let connecting = tokio::time::timeout(limit, https.oneshot(url));
            async move { connecting.await.map_err(|_| "the connect timed out")? }
        });
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(options.upstream_idle)
            .pool_max_idle_per_host(if options.upstream_idle.is_zero() {
                0
            } else {
                Limits::of(options).idle()
            })
            .http1_max_buf_size(BUFFER_BYTES)
            .http1_max_headers(HEADERS_MAX)
            .http1_preserve_header_case(true)
            // A proxy must repair both forms (RFC 9112, section 5).
            .http1_allow_obsolete_multiline_headers_in_responses(true)
            .http1_allow_spaces_after_header_name_in_responses(true)
            .build(BoxCloneSyncService::new(connector));
        Upstream {
            url: url.clone(),
            client,
        }
    }

    pub(crate) fn url(&self) -> &Uri {
        &self.url
    }

    pub(crate) fn authority(&self) -> &Authority {
        self.url.authority().expect("the option's parser requires a host")
    }

    /// Sends the request to this server, whatever its `Host` says. Logs a failure. The call has no time limit.
    pub(crate) async fn send(&self, mut request: Request<Body>) -> Result<Response<Incoming>, Problem> {
        let mut uri = uri::Parts::from(std::mem::take(request.uri_mut()));
        (uri.scheme, uri.authority) = (self.url.scheme().cloned(), Some(self.authority().clone()));
        *request.uri_mut() = Uri::from_parts(uri).map_err(|_| Problem::Unreachable)?;
        *request.version_mut() = Version::HTTP_11;
        // hyper sends no length for an empty body from HTTP/2 or from chunks, and some servers then reply 411.
        if request.body().is_end_stream()
            && [Method::POST, Method::PUT, Method::PATCH].contains(request.method())
        {
            request.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from(0));
        }
        self.client.request(request).await.map_err(|error| {
            tracing::warn!("a request to {} failed: {}", self.authority(), explain(&error));
            if error.is_connect() {
                Problem::Unreachable
            } else {
                Problem::UpstreamFailed
            }
        })
    }
}

/// Prepares a server's response for the client.
pub(crate) fn relay<B>(mut response: Response<B>) -> Reply
where
    B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
{
    // hyper has read the body as chunked, so the length may be wrong.
    if response.headers().contains_key(TRANSFER_ENCODING) {
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    headers::remove_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    response.extensions_mut().insert(Relayed);
    response.map(boxed)
}
