//! `--load`: runs one phase against a running server, for profiling.

use std::net::SocketAddr;
use std::time::Duration;

use idem_harness::process::Client;

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Measurement, Numbers, Plan, Stop};
use super::scripts::Scripts;
use super::server::info_text;
use super::wire::{Dialect, Phase};

/// The parameters of `--load`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Drive {
    /// The server's address.
    pub address: SocketAddr,
    /// The phase to measure. The phases that create its keys run first.
    pub phase: Phase,
    /// The number of connections.
    pub connections: usize,
    /// The pipeline depth.
    pub depth: u64,
    /// The duration of the measured phase.
    pub time: Duration,
    /// The number of keys to prepare. The phase `complete` ends early when it runs out of keys.
    pub keys: u64,
    /// The first operation number. Each run needs a new range, or it finds the keys of the previous run.
    pub first: u64,
}

impl Drive {
    /// Prepares the keys and measures the phase.
    pub(crate) fn run(&self) -> Result<Measurement, Failure> {
        let mut client = Client::connect(self.address).map_err(Failure::io(self.address))?;
        let dialect = match info_text(&mut client, "server_name") {
            Ok(name) if name == "idemd" => Dialect::Idem,
            _ => Dialect::Scripts(Scripts::load(&mut client)?),
        };
        let prerequisites: &[Phase] = match self.phase {
            Phase::Begin | Phase::Ping => &[],
            Phase::Probe | Phase::Complete => &[Phase::Begin],
            Phase::Replay => &[Phase::Begin, Phase::Complete],
        };
        for phase in prerequisites {
            self.phase(&dialect, *phase, Stop::After(PREPARATION_TIMEOUT, self.keys), 16)?;
        }
        let operations_max = match self.phase {
            Phase::Complete => self.keys,
            Phase::Begin | Phase::Probe | Phase::Replay | Phase::Ping => u64::MAX,
        };
        self.phase(
            &dialect,
            self.phase,
            Stop::After(self.time, operations_max),
            self.depth,
        )
    }

    fn phase(
        &self,
        dialect: &Dialect,
        phase: Phase,
        stop: Stop<'_>,
        depth: u64,
    ) -> Result<Measurement, Failure> {
        let mut connections = Connections::open(self.address, dialect, self.connections)?;
        let numbers = match phase {
            Phase::Begin | Phase::Complete | Phase::Ping => Numbers::From(self.first),
            Phase::Probe | Phase::Replay => Numbers::Cycle {
                first: self.first,
                count: self.keys.max(1),
            },
        };
        connections.run(&Plan {
            phase,
            depth,
            numbers,
            stop,
        })
    }
}

/// The time limit for each preparing phase.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(600);

/// A one-line summary.
pub(crate) fn summary(measured: &Measurement) -> String {
    let seconds = measured.elapsed.as_secs_f64();
    let at = |quantile| to_f64(measured.latency.value_at_quantile(quantile)) / 1e3;
    format!(
        "{} operations in {seconds:.2} s: {:.0}/s; p50 {:.0} µs, p99 {:.0}, p99.9 {:.0}, max {:.0}; generator {:.0} % busy",
        measured.operations,
        to_f64(measured.operations) / seconds,
        at(0.5),
        at(0.99),
        at(0.999),
        to_f64(measured.latency.max()) / 1e3,
        100.0 * measured.generator.as_secs_f64() / seconds
    )
}
