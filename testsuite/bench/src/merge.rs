//! The part `merge`: how fast does `walctl merge` bring results back, and what does it cost the running operations?
//!
//! Each measurement has a fresh server. The merge's rate counts the whole command, including its reading of the source. It
//! is compared with 50 clients that complete as many results, in an order that alternates between rounds. walctl has the
//! generator's core, which it shares with the callers of [`open_loop`].

use std::ops::Range;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use crate::convert::to_f64;
use crate::failure::Failure;
use crate::load::{Connections, Numbers, Plan, Shape, Stop};
use crate::open_loop::{self, Served};
use crate::options::Options;
use crate::pin::peak_resident_bytes;
use crate::server::{Server, System, Testbed, info_text};
use crate::wire::{Dialect, Phase};

const TIMEOUT: Duration = Duration::from_secs(3600);
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(5);
const FILLING: Shape = Shape::new(50, 16);
const CLIENTS: Shape = Shape::new(50, 1);

/// A replay holds the pending records in memory, like a server. The sources therefore differ in their results alone.
const PENDING_AT_ONCE: u64 = 10_000;

/// The measurements of one round.
#[derive(Clone, Debug)]
pub(crate) struct MergeRound {
    /// A merge of a quarter of the results.
    pub small: Merge,
    /// A merge of all results.
    pub large: Merge,
    /// A merge of all results, from a log that begins every operation before it completes the first.
    pub all_pending: Merge,
    /// The COMPLETEs of 50 clients.
    pub completions_per_second: f64,
    /// New operations during another merge of all results.
    pub beside: Served,
}

/// One run of `walctl merge`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Merge {
    pub results: u64,
    pub results_per_second: f64,
    /// The peak resident memory of walctl.
    pub peak_bytes: u64,
}

/// The directory of a stopped server.
struct Source {
    dir: PathBuf,
    deployment: String,
    results: u64,
}

/// Measures one round.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<MergeRound, Failure> {
    let quarter = options.records.div_ceil(4);
    let merge_once = |results, pending_at_once| {
        let source = Source::fill(testbed, options, results, pending_at_once)?;
        let merged = on_fresh_server(testbed, options, |server| merge(testbed, &source, server))?;
        source.remove().map(|()| merged)
    };
    let small = merge_once(quarter, PENDING_AT_ONCE)?;
    let all_pending = merge_once(4 * quarter, 4 * quarter)?;

    let source = Source::fill(testbed, options, 4 * quarter, PENDING_AT_ONCE)?;
    let merging = || on_fresh_server(testbed, options, |server| merge(testbed, &source, server));
    let completing = || {
        on_fresh_server(testbed, options, |server| {
            complete(server, options, 0..source.results, CLIENTS)
        })
    };
    let (large, completions_per_second);
    if round.is_multiple_of(2) {
        large = merging()?;
        completions_per_second = completing()?;
    } else {
        completions_per_second = completing()?;
        large = merging()?;
    }
    let beside = on_fresh_server(testbed, options, |server| {
        open_loop::beside(server, options.result_bytes, || {
            merge(testbed, &source, server).map(drop)
        })
    })?;
    source.remove()?;
    eprintln!(
        "round {}: merged {:.0} results per second",
        round + 1,
        large.results_per_second
    );
    Ok(MergeRound {
        small,
        large,
        all_pending,
        completions_per_second,
        beside,
    })
}

impl Source {
    fn fill(
        testbed: &Testbed,
        options: &Options,
        results: u64,
        pending_at_once: u64,
    ) -> Result<Source, Failure> {
        let dir = testbed.root.join("source");
        let server = Server::start(testbed, System::Idemd, &dir)?;
        let mut filled = 0;
        while filled < results {
            let end = results.min(filled + pending_at_once);
            complete(&server, options, filled..end, FILLING)?;
            filled = end;
        }
        let deployment = info_text(&mut server.client()?, "deployment_id")?;
        server.kill();
        Ok(Source {
            dir,
            deployment,
            results,
        })
    }

    fn remove(self) -> Result<(), Failure> {
        fs::remove_dir_all(&self.dir).map_err(Failure::io(self.dir.display()))
    }
}

fn on_fresh_server<T>(
    testbed: &Testbed,
    options: &Options,
    measure: impl FnOnce(&Server) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let server = Server::start(testbed, System::Idemd, &testbed.root.join("target"))?;
    if options.wait_for_idle {
        server.wait_for_idle()?;
    }
    let measured = measure(&server)?;
    server.kill_and_remove()?;
    Ok(measured)
}

/// Begins the operations with these `numbers`, and then completes them with `shape`. Returns the completions per second.
fn complete(server: &Server, options: &Options, numbers: Range<u64>, shape: Shape) -> Result<f64, Failure> {
    let run = |phase, shape: Shape| {
        let mut connections = Connections::open(server.address(), &Dialect::Idem, shape.connections)?;
        connections.set_result_bytes(options.result_bytes);
        connections.run(&Plan {
            phase,
            depth: shape.depth,
            numbers: Numbers::From(numbers.start),
            stop: Stop::After(TIMEOUT, numbers.end - numbers.start),
        })
    };
    run(Phase::Begin, FILLING)?;
    let measured = run(Phase::Complete, shape)?;
    Ok(to_f64(measured.operations) / measured.elapsed.as_secs_f64())
}

fn merge(testbed: &Testbed, source: &Source, server: &Server) -> Result<Merge, Failure> {
    // walctl writes its list into the working directory.
    let absolute = |path: &Path| absolute(path).map_err(Failure::io(path.display()));
    let mut command = Command::new(absolute(&testbed.walctl)?);
    command
        .current_dir(&testbed.root)
        .arg("merge")
        .arg(absolute(&source.dir)?)
        .args(["--to", &server.address().to_string()])
        .args(["--source-deployment", &source.deployment, "--yes", "--json"])
        .env_remove("REDISCLI_AUTH")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let began = Instant::now();
    let child = command.spawn().map_err(Failure::io(testbed.walctl.display()))?;
    let pid = child.id();
    let waiting = thread::spawn(move || child.wait_with_output());
    // The kernel keeps the peak only until the exit, so the last poll counts.
    let mut peak_bytes = 0;
    while !waiting.is_finished()
        && let Ok(bytes) = peak_resident_bytes(pid)
    {
        peak_bytes = peak_bytes.max(bytes);
        thread::sleep(MEMORY_POLL_INTERVAL);
    }
    let output = waiting.join().expect("the wait does not panic");
    let output = output.map_err(Failure::io(testbed.walctl.display()))?;
    let elapsed = began.elapsed();
    if !output.status.success() || stored_results(&output.stdout) != Some(source.results) {
        return Err(Failure::new(format!(
            "walctl has not merged {} results: {output:?}",
            source.results
        )));
    }
    Ok(Merge {
        results: source.results,
        results_per_second: to_f64(source.results) / elapsed.as_secs_f64(),
        peak_bytes,
    })
}

fn stored_results(stdout: &[u8]) -> Option<u64> {
    let last_line = str::from_utf8(stdout).ok()?.lines().last()?;
    serde_json::from_str::<serde_json::Value>(last_line).ok()?["stored_results"].as_u64()
}
