//! The metrics port: `/metrics`, `/healthz` and `/readyz`.

use std::cell::Cell;
use std::rc::Rc;

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use idem_http_server::{Endpoints, Exposition, Service, Settings, line, route};

use crate::recorder::Recorder;

pub(crate) const SETTINGS: Settings = Settings {
    connections_max: 64,
    request_bytes_max: 16 << 10,
    allows_half_close: true,
    tls: None,
};

#[derive(Clone, Default)]
pub(crate) struct Status {
    pub(crate) metrics: Recorder,
    /// True from the store's first answer until the shutdown.
    ///
    /// A later outage of the store affects all gateways. If none were ready, uncovered requests would fail too.
    pub(crate) is_ready: Rc<Cell<bool>>,
}

impl Service for Status {
    async fn respond(&self, request: Request<Incoming>) -> Response<String> {
        route(self, request.method(), request.uri()).await
    }
}

impl Endpoints for Status {
    async fn metrics(&self) -> Exposition {
        self.metrics.expose()
    }

    fn health(&self) -> Response<String> {
        line(StatusCode::OK, "ok")
    }

    async fn readiness(&self, _: &str) -> Response<String> {
        if self.is_ready.get() {
            return line(StatusCode::OK, "ok");
        }
        let reason = "the store has not answered yet, or the gateway is stopping";
        line(StatusCode::SERVICE_UNAVAILABLE, reason)
    }
}
