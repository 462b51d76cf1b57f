//! The HTTP client for one server: the backend, the auth-url or the resolve-url.
//!
//! hyper-util resends a request only if it has not written any byte of it. A request is therefore sent at most once.

use std::sync::Arc;
use std::time::Duration;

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
    /// A client that uses HTTP/2 if a TLS server offers it.
    pub(crate) fn new(url: &Uri, options: &Options) -> Result<Upstream, String> {
        Upstream::build(url, options, true)
    }

    /// A client for WebSocket, whose handshake needs HTTP/1.1.
    pub(crate) fn http1(url: &Uri, options: &Options) -> Result<Upstream, String> {
        Upstream::build(url, options, false)
    }

    fn build(url: &Uri, options: &Options, allows_http2: bool) -> Result<Upstream, String> {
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
        let builder = builder.https_or_http().enable_http1();
        let https = if allows_http2 {
            builder.enable_http2().wrap_connector(tcp)
        } else {
            builder.wrap_connector(tcp)
        };
        // A request's URI has the client's host, which HTTP/2 sends as `:authority`. It must not select the server.
        let (target, limit) = (url.clone(), options.connect_timeout());
        let connector = tower::service_fn(move |_: Uri| {
            let connecting = tokio::time::timeout(limit, https.clone().oneshot(target.clone()));
            async move { connecting.await.map_err(|_| "the connect timed out")? }
        });
        let client = Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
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

    /// Sends the request to this server under the name `host`. Logs a failure. The call has no time limit.
    pub(crate) async fn send(
        &self,
        mut request: Request<Body>,
        host: Authority,
    ) -> Result<Response<Incoming>, Problem> {
        let mut uri = uri::Parts::from(std::mem::take(request.uri_mut()));
        (uri.scheme, uri.authority) = (self.url.scheme().cloned(), Some(host));
        *request.uri_mut() = Uri::from_parts(uri).map_err(|_| Problem::Unreachable)?;
        // The connection decides about HTTP/2.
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
    headers::remove_hop_by_hop(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    response.map(boxed)
}
