//! The metrics port: `/metrics`, `/healthz` and `/readyz`.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::Response;
use http::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::listener::accept;
use crate::recorder::Recorder;
use crate::reply::full;

const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Status {
    pub(crate) metrics: Recorder,
    /// True from the store's first answer until the shutdown.
    ///
    /// A later outage of the store affects all gateways. If none were ready, uncovered requests would fail too.
    pub(crate) is_ready: AtomicBool,
}

impl Status {
    pub(crate) async fn serve(self: Arc<Self>, socket: TcpListener) -> Infallible {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let permit = Arc::clone(&permits).acquire_owned().await;
            let (stream, status) = (accept(&socket).await.0, Arc::clone(&self));
            tokio::spawn(async move {
                let service = hyper::service::service_fn(|request| {
                    let (code, text) = status.answer(request.uri().path());
                    let response = Response::builder()
                        .status(code)
                        .header(CONTENT_TYPE, "text/plain; version=0.0.4");
                    std::future::ready(response.body(full(text)))
                });
                let serving = http1::Builder::new()
                    .keep_alive(false)
                    .serve_connection(TokioIo::new(stream), service);
                let _ = tokio::time::timeout(CONNECTION_TIME_MAX, serving).await;
                drop(permit);
            });
        }
    }

    fn answer(&self, path: &str) -> (u16, String) {
        match path {
            "/metrics" => (200, self.metrics.render()),
            "/readyz" if !self.is_ready.load(Relaxed) => (
                503,
                "the store has not answered yet, or the gateway is stopping\n".to_owned(),
            ),
            "/healthz" | "/readyz" => (200, "ok\n".to_owned()),
            _ => (404, "the paths are /metrics, /healthz and /readyz\n".to_owned()),
        }
    }
}
