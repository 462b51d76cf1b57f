//! The paths of a metrics port.

use hyper::header::{ALLOW, HeaderValue};
use hyper::{Method, Response, StatusCode, Uri};

use crate::exposition::Exposition;
use crate::server::{line, response};

/// The state that a program reports on its metrics port.
pub trait Endpoints {
    /// `/metrics`.
    fn metrics(&self) -> impl Future<Output = Exposition>;

    /// `/healthz`.
    fn health(&self) -> Response<String>;

    /// `/readyz`, with the query of its URI.
    fn readiness(&self, query: &str) -> impl Future<Output = Response<String>>;
}

/// Answers a request to a metrics port.
pub async fn route(endpoints: &impl Endpoints, method: &Method, uri: &Uri) -> Response<String> {
    if method != Method::GET && method != Method::HEAD {
        let mut response = line(StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD");
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match uri.path() {
        "/metrics" => {
            let text = endpoints.metrics().await.to_string();
            response(StatusCode::OK, "text/plain; version=0.0.4", text)
        }
        "/healthz" => endpoints.health(),
        "/readyz" => endpoints.readiness(uri.query().unwrap_or_default()).await,
        _ => line(StatusCode::NOT_FOUND, "use /metrics, /healthz or /readyz"),
    }
}
