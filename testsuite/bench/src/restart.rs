//! The part `restart`: the log records that a start replays per second, for this build and for `--baseline`.
//!
//! Each build writes its own log of completed operations without a snapshot, and is then killed. The log is in the page cache.

use std::path::Path;
use std::time::Duration;

use idem_harness::process::IdemdOptions;

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Numbers, Plan, Stop};
use super::options::Options;
use super::pin::on_server_core;
use super::server::{Server, Testbed, kill_with_parent};
use super::wire::Phase;

const FILL_TIMEOUT: Duration = Duration::from_secs(600);

/// The replayed records per second of one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Restart {
    /// This build.
    pub current: f64,
    /// The build of `--baseline`.
    pub baseline: Option<f64>,
}

/// Measures one round. Every second round begins with the baseline.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Restart, Failure> {
    let current = || measure(testbed, options, &testbed.idemd);
    let baseline = || {
        options
            .baseline
            .as_ref()
            .map(|idemd| measure(testbed, options, idemd))
            .transpose()
    };
    // The fields are evaluated in the order in which they are written.
    Ok(match round % 2 {
        0 => Restart {
            current: current()?,
            baseline: baseline()?,
        },
        _ => Restart {
            baseline: baseline()?,
            current: current()?,
        },
    })
}

fn measure(testbed: &Testbed, options: &Options, idemd: &Path) -> Result<f64, Failure> {
    let mut flags = IdemdOptions::for_binary(idemd)
        .through(kill_with_parent())
        .option("snapshot-wal-bytes", "1000gb");
    if !options.wait_for_idle {
        flags = flags.option("wal-segment-bytes", "1mb");
    }
    let dir = testbed.root.join("idemd-restart");
    let start = || on_server_core(testbed.cores, || Server::start_with(&dir, &flags));
    let server = start()?;
    let mut connections = Connections::open(server.address(), server.dialect(), 50)?;
    connections.complete_each_begin();
    let filled = connections.run(&Plan {
        phase: Phase::Begin,
        depth: 16,
        numbers: Numbers::From(0),
        stop: Stop::After(FILL_TIMEOUT, options.records.div_ceil(2)),
    })?;
    if options.wait_for_idle {
        server.wait_for_idle()?;
    }
    server.kill();
    let server = start()?;
    let per_second = to_f64(2 * filled.operations) / server.startup_time.as_secs_f64();
    server.kill_and_remove()?;
    Ok(per_second)
}
