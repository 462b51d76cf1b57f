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
use super::load::{Shape, Stop};
use super::options::Options;
use super::pair::{Comparison, compare, run};
use super::server::{Server, System, Testbed, info};
use super::wire::{Dialect, Phase};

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
