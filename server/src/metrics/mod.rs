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
mod http;
mod page;
mod readiness;
mod sampler;

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;

use idem_transport::Tls;
use tokio::sync::watch;

use self::endpoints::Endpoints;
use self::sampler::Source;
use crate::config::Options;
use crate::core::Shared;
use crate::os::liveness::Liveness;
use crate::os::tcp;
use crate::stats::Histograms;

/// The handle to the metrics thread, which runs until the process exits.
pub(crate) struct MetricsPort {
    pub(crate) address: SocketAddr,
    source: watch::Sender<Source>,
    histograms: Histograms,
}

impl MetricsPort {
    /// Listens on `address`.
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
            histograms: Histograms::new(),
        };
        let endpoints = Endpoints {
            source: port.source.subscribe(),
            histograms: port.histograms.clone(),
            liveness,
            tls: tls.clone(),
            dir: options.dir.clone(),
            started: std::time::Instant::now(),
        };
        let https = tls.filter(|_| options.tls_metrics);
        http::spawn(bound.listen()?.into_std()?, https, endpoints)?;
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
