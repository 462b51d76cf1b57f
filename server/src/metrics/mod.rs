//! The metrics port: `/metrics`, `/healthz` and `/readyz`. `docs/guides/monitoring.md` describes them.
//!
//! ```text
//!   HTTP client ─▶ metrics thread ── request ──▶ sampler task on the core: copies about sixty numbers
//!                  encodes text  ◀── sample ───┘
//! ```
//!
//! # Invariants
//!
//! * The port has its own thread, so it answers while the core loop hangs.
//! * The core takes at most fifty samples a second, regardless of the number of requests. A sample reads no key.
//! * Commands do no work for metrics. A sample reads the same figures as INFO ([`crate::core::figures`]).

mod endpoints;
mod readiness;
mod sampler;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use idem_http_server::{Settings, serve};
use idem_transport::Tls;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::task::LocalSet;

use self::endpoints::Status;
use self::sampler::Source;
use crate::clients::METRICS_CONNECTIONS_MAX;
use crate::config::Options;
use crate::core::Shared;
use crate::os::liveness::Liveness;
use crate::os::tcp;
use crate::stats::Histograms;

/// The handle to the metrics thread, which runs until the process exits.
pub(crate) struct MetricsPort {
    pub(crate) address: SocketAddr,
    source: watch::Sender<Source>,
    histograms: Arc<Histograms>,
}

impl MetricsPort {
    pub(crate) fn open(
        address: SocketAddr,
        options: &Options,
        tls: Option<Tls>,
        liveness: Liveness,
    ) -> io::Result<MetricsPort> {
        let bound = tcp::bind(address)?;
        let port = MetricsPort {
            address: bound.address()?,
            source: watch::Sender::new(None),
            histograms: Arc::new(Histograms::new()),
        };
        let status = Status {
            source: port.source.subscribe(),
            histograms: port.histograms.clone(),
            liveness,
            tls: tls.clone(),
            dir: options.dir.clone(),
            started: std::time::Instant::now(),
            log: Default::default(),
        };
        let settings = Settings {
            connections_max: METRICS_CONNECTIONS_MAX,
            request_bytes_max: 16 << 10,
            allows_half_close: true,
            tls: tls.filter(|_| options.tls_metrics),
        };
        spawn_thread(bound.listen()?.into_std()?, settings, status)?;
        tracing::info!("serving /metrics, /healthz and /readyz on {}", port.address);
        Ok(port)
    }

    /// Reports the state of this run from now on.
    pub(crate) fn attach(&self, shared: &Rc<Shared>) {
        let histograms = self.histograms.clone();
        shared.core.borrow_mut().state.stats.set_histograms(histograms);
        self.source.send_replace(sampler::spawn(shared));
    }
}

/// The thread builds its own runtime, because dropping one inside the main runtime would panic.
fn spawn_thread(listener: std::net::TcpListener, settings: Settings, status: Status) -> io::Result<()> {
    let (report, started) = std::sync::mpsc::channel();
    let run = move || {
        let serving = async {
            let listener = TcpListener::from_std(listener)?;
            let _ = report.send(Ok(()));
            match serve(listener, settings, status).await {}
        };
        let runtime = Builder::new_current_thread().enable_all().build();
        let _ = report.send(runtime.and_then(|runtime| LocalSet::new().block_on(&runtime, serving)));
    };
    std::thread::Builder::new()
        .name("idem-metrics".to_owned())
        .spawn(run)?;
    started.recv().map_err(io::Error::other)?
}
