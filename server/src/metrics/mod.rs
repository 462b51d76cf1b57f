//! The metrics port: `/metrics`, `/healthz` and `/readyz`. `docs/monitoring.md` describes them.
//!
//! ```text
//!   HTTP client ─▶ metrics thread ── request ──▶ sampler task on the shard: copies about sixty numbers
//!                  encodes text  ◀── sample ───┘
//! ```
//!
//! # Invariants
//!
//! * The port has its own thread, so it answers while recovery or a hung core loop blocks the shard.
//! * The shard takes at most fifty samples a second, regardless of the number of requests. A sample reads no key.
//! * Commands do no work for metrics. A sample reads the counters of INFO.

mod collect;
mod endpoints;
mod histograms;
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
pub(crate) use self::histograms::Histograms;
pub(crate) use self::http::DESCRIPTORS;
pub(crate) use self::sampler::Phase;
use self::sampler::Source;
use crate::config::Options;
use crate::core::Shard;
use super::listener;
use crate::os::liveness::Liveness;

/// The handle to the metrics thread, which runs until the process exits.
pub(crate) struct MetricsPort {
    pub(crate) address: SocketAddr,
    source: watch::Sender<Source>,
    histograms: Histograms,
}

impl MetricsPort {
    /// Listens on `address` and reports [`Phase::Loading`].
    pub(crate) fn open(
        address: SocketAddr,
        options: &Options,
        tls: Option<Tls>,
        liveness: Liveness,
    ) -> io::Result<MetricsPort> {
        let bound = listener::bind(address)?;
        let port = MetricsPort {
            address: bound.address()?,
            source: watch::Sender::new(Source::Unavailable(Phase::Loading)),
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

    /// Reports the state of `shard`, which accepts clients.
    pub(crate) fn attach(&self, shard: &Rc<Shard>) {
        shard.core.borrow_mut().stats.histograms = Some(self.histograms.clone());
        self.source.send_replace(sampler::spawn(shard));
    }

    /// Reports that no shard accepts clients.
    pub(crate) fn detach(&self, phase: Phase) {
        self.source.send_replace(Source::Unavailable(phase));
    }
}
