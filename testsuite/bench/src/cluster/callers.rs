//! The longest time without a result for one caller of each library, after each fault of the primary.
//!
//! The nodes and the callers have their default timeouts. An error or a second run fails the benchmark.

use std::time::Instant;

use idem_harness::callers::{Callers, Program};
use idem_harness::clients::Library;
use idem_harness::cluster::{Cluster, Failover};

use crate::options::Options;
use crate::server::{Testbed, idemd_options};

/// The label of each program. `testsuite/clients/build` does not build the last one.
pub(crate) const PROGRAMS: [(&str, Program); 6] = [
    ("Rust package", Program::Rust),
    ("Python package", Program::Package(Library::RedisPy)),
    ("Node package", Program::Package(Library::Ioredis)),
    ("Go package", Program::Built("go-orders")),
    ("Java package", Program::Built("java-orders")),
    ("C#, StackExchange.Redis", Program::Built("dotnet")),
];

/// One trial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallerGap {
    /// The caller.
    pub program: Program,
    /// The fault.
    pub failover: Failover,
    /// The longest time without a result.
    pub seconds: f64,
}

/// Causes each fault once per round. Skips the programs that are not installed.
pub(crate) fn measure(testbed: &Testbed, options: &Options) -> Vec<CallerGap> {
    let mut gaps = Vec::new();
    for (label, program) in PROGRAMS {
        let mut cluster = Cluster::three(&idemd_options(testbed).option("wal-segment-bytes", "1mb"));
        let callers = match program.command(&cluster.addresses()) {
            Ok(command) => Callers::start(command, 1),
            Err(reason) => {
                eprintln!("skipping {label}: {reason}");
                continue;
            }
        };
        for failover in Failover::ALL.repeat(options.rounds) {
            let old = cluster.wait_until_whole();
            callers.wait_for_progress();
            let start = Instant::now();
            cluster.interrupt(old, failover);
            cluster.successor_of(old);
            callers.wait_for_progress();
            let seconds = callers.longest_gap(start).as_secs_f64();
            eprintln!("{label}: {failover:?}: no result for {seconds:.2} s");
            gaps.push(CallerGap {
                program,
                failover,
                seconds,
            });
            cluster.restore(old, failover);
        }
        callers.check(&[&cluster[cluster.wait_until_whole()]]);
    }
    gaps
}
