//! The three endpoints, and the metrics that need no core.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use idem_http_server::{Endpoints, Exposition, Failure, Service, line, route};
use idem_options::watch::{FAILED_HELP, FAILED_METRIC};
use idem_transport::Tls;
use tokio::sync::watch;

use super::sampler::{self, Source};
use crate::clients::{ClientLine, ClientLog};
use crate::core::figures::ROLES;
use crate::os::disk;
use crate::os::liveness::Liveness;
use crate::os::{procfs, reload};
use crate::stats::{Histograms, Metric, Page};

/// `/healthz` fails after this much silence of the core loop.
const SILENCE_MAX: Duration = Duration::from_secs(5);

pub(super) struct Status {
    pub(super) source: watch::Receiver<Source>,
    pub(super) histograms: Arc<Histograms>,
    pub(super) liveness: Liveness,
    pub(super) tls: Option<Tls>,
    pub(super) dir: PathBuf,
    pub(super) started: Instant,
    pub(super) log: RefCell<ClientLog>,
}

impl Service for Status {
    async fn respond(&self, request: Request<Incoming>) -> Response<String> {
        route(self, request.method(), request.uri()).await
    }

    fn report(&self, address: SocketAddr, failure: Failure) {
        let mut log = self.log.borrow_mut();
        let now = Instant::now();
        match failure {
            Failure::Handshake(error) => log.write(ClientLine::Handshake, now, || {
                tracing::warn!(%address, "TLS handshake failed on the metrics port: {error}");
            }),
            Failure::Protocol(error) => log.write(ClientLine::ProtocolError, now, || {
                tracing::info!(%address, "closing client: {error}; the metrics port expects HTTP/1, and TLS only with tls-metrics");
            }),
        }
    }
}

impl Endpoints for Status {
    fn health(&self) -> Response<String> {
        if self.is_healthy() {
            return line(StatusCode::OK, "ok");
        }
        line(
            StatusCode::SERVICE_UNAVAILABLE,
            "blocked: the core loop does not run",
        )
    }

    async fn readiness(&self, query: &str) -> Response<String> {
        let wanted = query.split('&').find_map(|pair| pair.strip_prefix("role="));
        if wanted.is_some_and(|role| !ROLES.contains(&role)) {
            return line(
                StatusCode::BAD_REQUEST,
                "role must be primary, replica or witness",
            );
        }
        let sample = sampler::request(self.source.clone()).await;
        match self.check_certificate().and(sample.readiness) {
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

    async fn metrics(&self) -> Exposition {
        let sample = sampler::request(self.source.clone()).await;
        let is_ready = self.check_certificate().and(sample.readiness).is_ok();
        let process = self.process(is_ready);
        let mut exposition = Exposition::default();
        for (metric, labels, value) in process.series().iter().chain(sample.page.series()) {
            let labels = labels.iter().map(|(name, value)| (*name, value.as_str()));
            exposition.add((metric.name, metric.help, metric.kind), labels, *value);
        }
        self.histograms.expose(&mut exposition);
        exposition
    }
}

impl Status {
    fn is_healthy(&self) -> bool {
        self.liveness.silent_for() < SILENCE_MAX
    }

    /// This reason comes first, because it also causes others, such as `electing`.
    fn check_certificate(&self) -> Result<(), &'static str> {
        if self.tls.as_ref().is_some_and(Tls::has_expired) {
            return Err("certificate: the certificate in tls-cert-file has expired; renew it");
        }
        Ok(())
    }

    fn process(&self, is_ready: bool) -> Page {
        let mut page = Page::for_metrics();
        let (user, system) = procfs::cpu_seconds();
        let build = Metric::gauge("idem_build_info", "The version of idemd.").by("version");
        page.value(true).series(build, env!("CARGO_PKG_VERSION"));
        page.value(self.is_healthy())
            .gauge("idem_healthy", "1 while /healthz succeeds.");
        page.value(is_ready)
            .gauge("idem_ready", "1 while /readyz succeeds.");
        page.value(self.started.elapsed())
            .gauge("idem_uptime_seconds", "Age of the process.");
        page.value(user + system)
            .counter("process_cpu_seconds_total", "CPU time of all threads.");
        page.value(procfs::memory().resident)
            .gauge("idem_memory_resident_bytes", "Resident memory of the process.");
        page.value(reload::has_failed()).gauge(FAILED_METRIC, FAILED_HELP);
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
