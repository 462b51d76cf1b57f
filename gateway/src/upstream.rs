//! The HTTP client for one server: the backend, the auth-url or the resolve-url.
//!
//! hyper-util resends a request only if it has not written any byte of it. A request is therefore sent at most once.
//!
//! The client uses only HTTP/1.1. With HTTP/2, hyper reads a stream that is reset with NO_ERROR as a complete response, and a
//! client that stops reading would stall the other requests of a shared connection.

use std::sync::Arc;
use std::time::Duration;

use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::uri::{self, Authority};
use http::{Request, Response, Uri, Version};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnectorBuilder, MaybeHttpsStream};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use crate::config::Options;
use crate::reply::{Body, BoxError, Problem, Reply, boxed, explain};
use crate::{headers, tls};

/// Bounds the buffers of one connection, and thus the size of a message's head.
pub(crate) const BUFFER_BYTES: usize = 64 << 10;

type Connector = BoxCloneSyncService<Uri, MaybeHttpsStream<TokioIo<TcpStream>>, BoxError>;

pub(crate) struct Upstream {
    url: Uri,
    client: Client<Connector, Body>,
}

impl Upstream {
    pub(crate) fn new(url: &Uri, options: &Options) -> Result<Upstream, String> {
        let builder = match (url.scheme_str(), &options.upstream_ca_cert_file) {
            (Some("https"), None) => HttpsConnectorBuilder::new()
                .with_provider_and_native_roots(rustls::crypto::ring::default_provider())
                .map_err(|error| {
                    format!("cannot load the system's CAs: {error}; set --upstream-ca-cert-file")
                })?,
            (_, file) => {
                let roots = Arc::new(tls::roots(file.as_deref())?);
                let config = ClientConfig::builder().with_root_certificates(roots);
                HttpsConnectorBuilder::new().with_tls_config(config.with_no_client_auth())
            }
        };
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(Duration::from_secs(30)));
        let (https, limit) = (
            builder.https_or_http().enable_http1().wrap_connector(tcp),
            options.connect_timeout(),
        );
        // The limit includes the TLS handshake.
        let connector = tower::service_fn(move |url: Uri| {
            let connecting = tokio::time::timeout(limit, https.clone().oneshot(url));
            async move { connecting.await.map_err(|_| "the connect timed out")? }
        });
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(options.upstream_idle)
            .pool_max_idle_per_host(if options.upstream_idle.is_zero() {
                0
            } else {
                usize::MAX
            })
            .http1_max_buf_size(BUFFER_BYTES)
            .build(BoxCloneSyncService::new(connector));
        Ok(Upstream {
            url: url.clone(),
            client,
        })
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
pub(crate) fn relay(mut response: Response<Incoming>) -> Reply {
    // hyper has read the body as chunked, so the length may be wrong.
    if response.headers().contains_key(TRANSFER_ENCODING) {
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    headers::remove_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    response.map(boxed)
}
