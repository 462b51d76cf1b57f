//! The BEGIN latency of one sequential client, compared with the disk and network baselines.

use std::time::Duration;

use super::disk::{self, DiskBaseline};
use super::failure::Failure;
use super::load::{Connections, Numbers, Plan, Stop};
use super::options::Options;
use super::pin;
use super::server::{Server, System, Testbed};
use super::wire::Phase;

/// Medians of one round, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Latency {
    /// The disk baseline before and after the servers are measured.
    pub baseline: [DiskBaseline; 2],
    /// PING on idemd.
    pub ping_ns: u64,
    /// BEGIN of a new key on idemd.
    pub idemd_begin_ns: u64,
    /// The same on Redis.
    pub redis_begin_ns: u64,
}

impl Latency {
    /// The baseline for a preallocated file: the mean of both measurements.
    pub(crate) fn baseline_ns(&self) -> u64 {
        self.baseline[0]
            .preallocated_ns
            .midpoint(self.baseline[1].preallocated_ns)
    }
}

/// Measures one round.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Latency, Failure> {
    let baseline = || {
        pin::on_server_core(testbed.cores, || {
            disk::measure(&testbed.root, options.phase_time / 2, options.phase_operations)
        })
    };
    let mut servers = Vec::new();
    for system in System::BOTH {
        let dir = testbed.root.join(format!("{}-latency-{round}", system.word()));
        let server = Server::start(testbed, system, &dir)?;
        if options.wait_for_idle {
            server.wait_for_idle()?;
        }
        servers.push(server);
    }
    let before = baseline()?;
    let ping_ns = median_ns(&servers[0], Phase::Ping, options.phase_time / 2, options)?;
    let idemd_begin_ns = median_ns(&servers[0], Phase::Begin, options.phase_time, options)?;
    let redis_begin_ns = median_ns(&servers[1], Phase::Begin, options.phase_time, options)?;
    let after = baseline()?;
    eprintln!(
        "round {}: one client: BEGIN {} µs, raw write and sync {} µs, PING {} µs",
        round + 1,
        idemd_begin_ns / 1000,
        before.preallocated_ns.midpoint(after.preallocated_ns) / 1000,
        ping_ns / 1000
    );
    for server in servers {
        server.kill_and_remove()?;
    }
    Ok(Latency {
        baseline: [before, after],
        ping_ns,
        idemd_begin_ns,
        redis_begin_ns,
    })
}

fn median_ns(server: &Server, phase: Phase, time: Duration, options: &Options) -> Result<u64, Failure> {
    let mut connection = Connections::open(server.address(), server.dialect(), 1)?;
    let measured = connection.run(&Plan {
        phase,
        depth: 1,
        numbers: Numbers::From(0),
        stop: Stop::After(time, options.phase_operations),
    })?;
    Ok(measured.latency.value_at_quantile(0.5))
}
