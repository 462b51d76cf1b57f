//! Streams the requests that are not covered, including WebSocket.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::header::{CONNECTION, EXPECT, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version};
use http_body::Body;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout_at;

use crate::config::Options;
use crate::headers;
use crate::permits::Permit;
use crate::reply::{Problem, Reply, boxed};
use crate::upstream::{Upstream, relay};
use crate::watched::Upload;

/// The client's side of a WebSocket that the backend has yet to accept.
pub(crate) struct WebSocket {
    client: OnUpgrade,
    /// The tunnel outlives the HTTP connection, and still counts towards `--max-connections`.
    slot: Arc<OwnedSemaphorePermit>,
}

impl WebSocket {
    /// No other protocol may open a tunnel. An upgrade to `h2c` would carry POSTs past the layer.
    pub(crate) fn requested(request: &mut Parts, slot: &Arc<OwnedSemaphorePermit>) -> Option<WebSocket> {
        let is_requested = request.method == Method::GET
            && request.version == Version::HTTP_11
            && is_websocket(&request.headers);
        is_requested
            .then(|| request.extensions.remove())
            .flatten()
            .map(|client| WebSocket {
                client,
                slot: Arc::clone(slot),
            })
    }

    async fn tunnel(self, backend: OnUpgrade, permit: Permit) {
        if let Ok((client, backend)) = tokio::try_join!(self.client, backend) {
            // Either side may reset its connection, and the other one then closes too.
            let _ =
                tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(backend)).await;
        }
        drop((self.slot, permit));
    }
}

fn is_websocket(headers: &HeaderMap) -> bool {
    headers::only(headers, &UPGRADE)
        .is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
        && headers::options(headers, &CONNECTION).any(|option| option.eq_ignore_ascii_case(b"upgrade"))
}

fn mark_as_websocket(headers: &mut HeaderMap) {
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
}

pub(crate) struct Passthrough {
    upstream: Arc<Upstream>,
    response_timeout: Duration,
    stall_timeout: Duration,
    requests: metrics::Counter,
}

impl Passthrough {
    pub(crate) fn new(upstream: Arc<Upstream>, options: &Options) -> Passthrough {
        Passthrough {
            upstream,
            response_timeout: options.response_timeout,
            stall_timeout: options.client_timeout.min(options.response_timeout),
            requests: metrics::counter!("idem_gateway_passed_total"),
        }
    }

    pub(crate) async fn forward(
        &self,
        mut request: Request<Upload>,
        websocket: Option<WebSocket>,
        permit: Permit,
    ) -> Result<Reply, Problem> {
        self.requests.increment(1);
        // hyper answers `Expect` when it reads the body.
        request.headers_mut().remove(EXPECT);
        // Without this header, hyper would drop the body of a GET.
        if request.body().size_hint().exact().is_none() && !request.body().is_end_stream() {
            request
                .headers_mut()
                .insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
        }
        if websocket.is_some() {
            mark_as_websocket(request.headers_mut());
        }
        let progress = Arc::clone(&request.body().progress);
        // The upload can outlast the response, so both bodies hold the permit.
        let request = request.map(|body| permit.attach(boxed(body.failing_after_stall(self.stall_timeout))));
        let mut sending = pin!(self.upstream.send(request));
        // An upload may take any time, as long as it advances.
        let mut response = loop {
            let last_frame = progress.last_frame();
            match timeout_at(last_frame + self.response_timeout, &mut sending).await {
                Ok(Err(_)) if progress.has_waited(self.stall_timeout) => return Err(Problem::SlowClient),
                Ok(response) => break response?,
                Err(_) if progress.last_frame() > last_frame => {}
                Err(_) if progress.is_waiting() => return Err(Problem::SlowClient),
                Err(_) => return Err(Problem::UpstreamTimeout),
            }
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Ok(relay(response).map(|body| permit.attach(body)));
        }
        let websocket = websocket.filter(|_| is_websocket(response.headers()));
        tokio::spawn(
            websocket
                .ok_or(Problem::UpstreamFailed)?
                .tunnel(hyper::upgrade::on(&mut response), permit),
        );
        let mut reply = relay(response);
        mark_as_websocket(reply.headers_mut());
        Ok(reply)
    }
}
