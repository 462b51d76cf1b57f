//! The metrics port: `/metrics`, `/healthz` and `/readyz`.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use idem_http_server::{Endpoints, Exposition, Service, Settings, line, route};

use crate::recorder::Recorder;
use crate::store::ReloadableStore;
use crate::tls::Certificates;

pub(crate) const SETTINGS: Settings = Settings {
    connections_max: 64,
    request_bytes_max: 16 << 10,
    allows_half_close: true,
    tls: None,
};

#[derive(Clone)]
pub(crate) struct Status {
    pub(crate) metrics: Recorder,
    /// True from the store's first answer until the shutdown.
    ///
    /// A later outage of the store affects all gateways. If none were ready, uncovered requests would fail too.
    pub(crate) is_ready: Rc<Cell<bool>>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) store: ReloadableStore,
}

impl Service for Status {
    async fn respond(&self, request: Request<Incoming>) -> Response<String> {
        route(self, request.method(), request.uri()).await
    }
}

impl Endpoints for Status {
    async fn metrics(&self) -> Exposition {
        metrics::gauge!("idem_gateway_ready").set(u8::from(self.problem().is_none()));
        metrics::counter!(idem_stderr::DROPPED_METRIC).absolute(idem_stderr::dropped_lines());
        self.metrics.expose()
    }

    fn health(&self) -> Response<String> {
        line(StatusCode::OK, "ok")
    }

    async fn readiness(&self, _: &str) -> Response<String> {
        match self.problem() {
            None => line(StatusCode::OK, "ok"),
            Some(reason) => line(StatusCode::SERVICE_UNAVAILABLE, reason),
        }
    }
}

impl Status {
    /// The reason why the gateway is not ready.
    fn problem(&self) -> Option<&'static str> {
        if self.certificates.has_expired() {
            Some("certificate: the certificate in tls-cert-file has expired; renew it")
        } else if self.store.has_expired_certificate() {
            Some("certificate: the certificate in store-cert-file has expired; renew it")
        } else if !self.is_ready.get() {
            Some("idemd has not answered yet, or the gateway is stopping")
        } else {
            None
        }
    }
}
