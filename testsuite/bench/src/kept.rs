//! The part `kept`: what do unresolved operations cost? They have no deadline, so a provider's outage can leave a million.
//!
//! Each round compares two fresh servers, of which one holds that many abandoned records. `idemctl resolve` then aborts them.
//! With `--baseline`, the round also compares plain commands with those of another build.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use idem_harness::process::Policy;

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Measurement, Numbers, Plan, Shape, Stop};
use super::options::Options;
use super::server::{Server, System, Testbed, info};
use super::wire::{Dialect, Phase};

const SHAPES: [Shape; 2] = [Shape::new(50, 1), Shape::new(50, 16)];
const TIMEOUT: Duration = Duration::from_secs(3600);

/// The measurements of one round.
#[derive(Clone, Debug)]
pub(crate) struct KeptRound {
    /// The number of abandoned records.
    pub records: u64,
    /// Commands with KEEP, on the server with those records and on an empty one.
    pub beside_records: Vec<Comparison>,
    /// Plain commands, on this build and on the baseline. It is empty without a baseline.
    pub plain: Vec<Comparison>,
    /// The duration of the one `idemctl resolve` that aborts all records.
    pub resolve_time: Duration,
}

/// One phase on two servers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Comparison {
    /// Connections and pipeline depth.
    pub shape: Shape,
    /// `Begin` or `Complete`.
    pub phase: Phase,
    /// Operations per second on the server under test, and on its reference.
    pub rates: [f64; 2],
}

/// Measures one round.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<KeptRound, Failure> {
    let pair = start_pair(testbed, &testbed.idemd, options)?;
    abandon(&pair[0], options.records)?;
    let dialect = Dialect::Kept { hold_ms: "86400000" };
    let beside_records = compare(&pair, &dialect, options, round)?;
    let resolve_time = resolve_all(testbed, &pair[0], options.records)?;
    pair.into_iter().try_for_each(Server::kill_and_remove)?;
    eprintln!(
        "round {}: resolved {} records in {resolve_time:.1?}",
        round + 1,
        options.records
    );

    let mut plain = Vec::new();
    if let Some(baseline) = &options.baseline {
        let pair = start_pair(testbed, baseline, options)?;
        plain = compare(&pair, &Dialect::Idem, options, round)?;
        pair.into_iter().try_for_each(Server::kill_and_remove)?;
    }
    Ok(KeptRound {
        records: options.records,
        beside_records,
        plain,
        resolve_time,
    })
}

/// Starts the server under test, and the executable `reference`.
fn start_pair(testbed: &Testbed, reference: &Path, options: &Options) -> Result<[Server; 2], Failure> {
    let start = |idemd: &Path, name: &str| {
        let testbed = Testbed {
            idemd: idemd.to_owned(),
            ..testbed.clone()
        };
        let server = Server::start(&testbed, System::Idemd, Policy::Always, &testbed.root.join(name))?;
        if options.wait_for_idle {
            server.wait_for_idle()?;
        }
        Ok::<_, Failure>(server)
    };
    Ok([start(&testbed.idemd, "tested")?, start(reference, "reference")?])
}

/// Begins the operations below `records`, and waits until the server counts them as abandoned.
fn abandon(server: &Server, records: u64) -> Result<(), Failure> {
    let dialect = Dialect::Kept { hold_ms: "1" };
    run(
        server,
        &dialect,
        Shape::new(50, 16),
        Phase::Begin,
        0,
        Stop::After(TIMEOUT, records),
    )?;
    let (mut client, began) = (server.client()?, Instant::now());
    while info(&mut client, "idem_abandoned_records")? < to_f64(records) {
        if began.elapsed() > TIMEOUT {
            return Err(Failure::new("the server has not counted the abandoned records"));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn compare(
    pair: &[Server; 2],
    dialect: &Dialect,
    options: &Options,
    round: usize,
) -> Result<Vec<Comparison>, Failure> {
    let mut comparisons = Vec::new();
    // The first unused operation number of each server.
    let mut first = [options.records; 2];
    for shape in SHAPES {
        let mut begun = [options.phase_operations; 2];
        for phase in [Phase::Begin, Phase::Complete] {
            let mut rates = [0.0; 2];
            for side in [round % 2, 1 - round % 2] {
                let stop = Stop::After(options.phase_time, begun[side]);
                let measured = run(&pair[side], dialect, shape, phase, first[side], stop)?;
                rates[side] = to_f64(measured.operations) / measured.elapsed.as_secs_f64();
                if phase == Phase::Begin {
                    begun[side] = measured.operations;
                }
            }
            comparisons.push(Comparison { shape, phase, rates });
        }
        first = [first[0] + begun[0], first[1] + begun[1]];
    }
    Ok(comparisons)
}

fn run(
    server: &Server,
    dialect: &Dialect,
    shape: Shape,
    phase: Phase,
    first: u64,
    stop: Stop<'_>,
) -> Result<Measurement, Failure> {
    Connections::open(server.address(), dialect, shape.connections)?.run(&Plan {
        phase,
        depth: shape.depth,
        numbers: Numbers::From(first),
        stop,
    })
}

fn resolve_all(testbed: &Testbed, server: &Server, records: u64) -> Result<Duration, Failure> {
    let idemctl = testbed.idemd.with_file_name("idemctl");
    let began = Instant::now();
    let output = Command::new(&idemctl)
        .args(["resolve", &server.address().to_string()])
        .args(["--prefix", "order:", "--abort", "--yes"])
        .env_remove("REDISCLI_AUTH")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .output()
        .map_err(Failure::io(idemctl.display()))?;
    let elapsed = began.elapsed();
    let released = info(&mut server.client()?, "idem_released_records")?;
    if !output.status.success() || released < to_f64(records) {
        return Err(Failure::new(format!(
            "idemctl has aborted {released} of {records} operations: {output:?}"
        )));
    }
    Ok(elapsed)
}
