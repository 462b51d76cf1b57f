//! The three endpoints, and the metrics that need no core.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Response, StatusCode, Uri};
use idem_transport::Tls;
use prometheus::TextEncoder;
use tokio::sync::watch;

use super::page;
use super::sampler::{self, Source};
use crate::core::figures::ROLES;
use crate::os::disk;
use crate::os::liveness::Liveness;
use crate::os::procfs;
use crate::stats::{Histograms, Metric, Page};

/// `/healthz` fails after this much silence of the core loop.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Endpoints {
    pub(super) source: watch::Receiver<Source>,
    pub(super) histograms: Histograms,
    pub(super) liveness: Liveness,
    pub(super) tls: Option<Tls>,
    pub(super) dir: PathBuf,
    pub(super) started: Instant,
}

impl Endpoints {
    pub(super) async fn respond(&self, method: &Method, uri: &Uri) -> Response<String> {
        if method != Method::GET && method != Method::HEAD {
            let mut response = line(StatusCode::METHOD_NOT_ALLOWED, "use GET or HEAD");
            response
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return response;
        }
        match uri.path() {
            "/metrics" => self.metrics().await,
            "/readyz" => self.readyz(uri.query().unwrap_or_default()).await,
            "/healthz" if self.is_healthy() => line(StatusCode::OK, "ok"),
            "/healthz" => line(
                StatusCode::SERVICE_UNAVAILABLE,
                "blocked: the core loop does not run",
            ),
            _ => line(StatusCode::NOT_FOUND, "use /metrics, /healthz or /readyz"),
        }
    }

    fn is_healthy(&self) -> bool {
        self.liveness.silent_for() < SILENCE_MAX
    }

    async fn readyz(&self, query: &str) -> Response<String> {
        let wanted = query.split('&').find_map(|pair| pair.strip_prefix("role="));
        if wanted.is_some_and(|role| !ROLES.contains(&role)) {
            return line(
                StatusCode::BAD_REQUEST,
                "role must be primary, replica or witness",
            );
        }
        match sampler::request(self.source.clone()).await.readiness {
            Ok(role) if wanted.is_none_or(|wanted| wanted == role) => {
                line(StatusCode::OK, &format!("ok: {role}"))
            }
            Ok(role) => line(
                StatusCode::SERVICE_UNAVAILABLE,
                &format!("role: this node is a {role}"),
            ),
            Err(reason) => line(StatusCode::SERVICE_UNAVAILABLE, reason),
        }
    }

    async fn metrics(&self) -> Response<String> {
        let sample = sampler::request(self.source.clone()).await;
        let mut families: Vec<_> = page::families(&self.process(sample.readiness.is_ok())).collect();
        families.extend(page::families(&sample.page).chain(self.histograms.families()));
        match TextEncoder::new().encode_to_string(&families) {
            Ok(text) => response(StatusCode::OK, prometheus::TEXT_FORMAT, text),
            Err(error) => line(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }

    fn process(&self, is_ready: bool) -> Page {
        let (mut page, (user, system)) = (Page::for_metrics(), procfs::cpu_seconds());
        let build = Metric::gauge("idem_build_info", "The version of idemd.").by("version");
        page.value(true).series(build, env!("CARGO_PKG_VERSION"));
        page.value(self.is_healthy())
            .gauge("idem_healthy", "1 while /healthz succeeds.");
        page.value(is_ready)
            .gauge("idem_ready", "1 while /readyz succeeds.");
        page.value(self.started.elapsed())
            .gauge("idem_uptime_seconds", "Age of the process.");
        page.value(user + system)
            .counter("idem_cpu_seconds_total", "CPU time of all threads.");
        page.value(procfs::memory().resident)
            .gauge("idem_memory_resident_bytes", "Resident memory of the process.");
        if let Some(seconds) = self.tls.as_ref().and_then(Tls::expires_at) {
            page.value(seconds).gauge(
                "idem_tls_certificate_expiry_timestamp_seconds",
                "Unix time at which the loaded certificate expires.",
            );
        }
        // `wal` may be a separate mount. It does not exist during a first copy.
        if let Some((available, size)) = disk::space(&self.dir, idem_wal::storage::Dir::Wal) {
            page.value(available).gauge(
                "idem_disk_available_bytes",
                "Free space on the log's file system.",
            );
            page.value(size)
                .gauge("idem_disk_size_bytes", "Size of the log's file system.");
        }
        page
    }
}

fn line(status: StatusCode, text: &str) -> Response<String> {
    response(status, "text/plain; charset=utf-8", format!("{text}\n"))
}

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
