//! Measures a server with a million pending records: memory, insert latency, recovery time, and the cost of snapshots.
//!
//! ```text
//!   empty server ─▶ a million BEGINs, 50 connections, depth 1 ─▶ SIGKILL ─▶ walctl verify ─▶ start
//!                     memory, longest pause, logged bytes                    read rate        recovery
//!   that server  ─▶ BEGINs undisturbed ─▶ BEGINs while snapshots run back to back
//! ```
//!
//! Each round uses fresh servers, one at a time.

use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;
use serde_json::Value as Json;

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Measurement, Numbers, Plan, Stop};
use super::options::Options;
use super::pin;
use super::server::{Server, System, Testbed, info, info_text};
use super::wire::Phase;

const CONNECTIONS: usize = 50;

/// The time limit for all snapshots of a round.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

/// The time limit for the inserts.
const INSERT_TIMEOUT: Duration = Duration::from_secs(3600);

/// The inserts of one round, and the restart after them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Insert {
    /// The server measured.
    pub system: System,
    /// Records inserted.
    pub records: u64,
    /// Inserts per second.
    pub rate: f64,
    /// Growth of resident memory per record.
    pub memory_bytes: f64,
    /// The maximum latency.
    pub pause: Duration,
    /// The slowest log sync. Only idemd reports it.
    pub slowest_sync: Option<Duration>,
    /// Growth of the log, including idemd's frames, padding and headers, or the RESP framing of Redis.
    pub logged_bytes: u64,
    /// The time from process start until the server is ready, with the whole log replayed.
    pub recovery: Duration,
}

/// Snapshots of one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Snapshot {
    /// The server measured.
    pub system: System,
    /// BEGINs per second, without and with a running snapshot.
    pub rates: [f64; 2],
    /// The maximum latency, without and with a running snapshot.
    pub pauses: [Duration; 2],
    /// The slowest log sync since the start. Only idemd reports it.
    pub slowest_sync: Option<Duration>,
    /// The number of snapshots taken.
    pub snapshots: u64,
    /// The total time of those snapshots.
    pub took: Duration,
}

/// Measures one round on one server.
pub(crate) fn round(
    testbed: &Testbed,
    options: &Options,
    round: usize,
    system: System,
) -> Result<(Option<Insert>, Option<Snapshot>), Failure> {
    let dir = testbed.root.join(format!("{}-million-{round}", system.word()));
    let server = Server::start(testbed, system, &dir)?;
    if options.wait_for_idle {
        server.wait_for_idle()?;
    }
    let insert = options.only.part("insert");
    // Pipeline the inserts when they only prepare the snapshot test.
    let depth = if insert { 1 } else { 16 };
    let (empty, log) = (server.resident_bytes()?, log_bytes(testbed, system, &dir)?);
    let stop = Stop::After(INSERT_TIMEOUT, options.records);
    let inserted = load(&server, depth, 0, stop)?;
    let memory = server.resident_bytes()?.saturating_sub(empty);
    let slowest_sync = slowest_sync(&server)?;
    server.kill();
    let logged = log_bytes(testbed, system, &dir)?.saturating_sub(log);
    let server = Server::start(testbed, system, &dir)?;
    let insert = insert.then(|| Insert {
        system,
        records: inserted.operations,
        rate: rate(&inserted),
        memory_bytes: to_f64(memory) / to_f64(inserted.operations),
        pause: longest(&inserted),
        slowest_sync,
        logged_bytes: logged,
        recovery: server.startup_time,
    });
    if let Some(insert) = &insert {
        eprintln!(
            "round {}: {} inserted {} records at {:.0}/s, longest pause {:.1?}, recovered in {:.2?}",
            round + 1,
            system.word(),
            insert.records,
            insert.rate,
            insert.pause,
            insert.recovery
        );
    }
    let snapshot = if options.only.part("snapshot") {
        Some(snapshots(&server, options, inserted.operations)?)
    } else {
        None
    };
    if let Some(snapshot) = &snapshot {
        eprintln!(
            "round {}: {} took {} snapshots in {:.2?}; {:.0}/s without, {:.0}/s with",
            round + 1,
            system.word(),
            snapshot.snapshots,
            snapshot.took,
            snapshot.rates[0],
            snapshot.rates[1]
        );
    }
    server.kill_and_remove()?;
    Ok((insert, snapshot))
}

/// BEGINs of fresh keys from 50 connections.
fn load(server: &Server, depth: u64, first: u64, stop: Stop<'_>) -> Result<Measurement, Failure> {
    let mut connections = Connections::open(server.address(), server.dialect(), CONNECTIONS)?;
    connections.run(&Plan {
        phase: Phase::Begin,
        depth,
        numbers: Numbers::From(first),
        stop,
    })
}

/// Runs the same load without and with snapshots. Snapshots run back to back, because one may be too short to measure.
fn snapshots(server: &Server, options: &Options, first: u64) -> Result<Snapshot, Failure> {
    if options.wait_for_idle {
        server.wait_for_idle()?;
    }
    let without = load(
        server,
        1,
        first,
        Stop::After(options.snapshot_time, options.phase_operations),
    )?;
    let done = AtomicBool::new(false);
    let (with, taken) = std::thread::scope(|scope| {
        let snapshotter = scope.spawn(|| {
            // Stop the load even when a snapshot fails.
            let taken = take_snapshots(server, options.snapshot_time);
            done.store(true, Ordering::Relaxed);
            taken
        });
        let with = load(server, 1, first + without.operations, Stop::When(&done));
        (with, snapshotter.join())
    });
    let with = with?;
    let (snapshots, took) = taken.map_err(|_| Failure::new("the snapshot thread panicked"))??;
    Ok(Snapshot {
        system: server.system(),
        rates: [rate(&without), rate(&with)],
        pauses: [longest(&without), longest(&with)],
        slowest_sync: slowest_sync(server)?,
        snapshots,
        took,
    })
}

/// Takes snapshots back to back for `time`, and at least one. Returns their number and total time.
pub(super) fn take_snapshots(server: &Server, time: Duration) -> Result<(u64, Duration), Failure> {
    let mut client = server.client()?;
    let begun = Instant::now();
    let mut taken = 0;
    while taken == 0 || begun.elapsed() < time {
        match client.call(&[b"BGSAVE"]) {
            Ok(Value::Simple(_)) => {}
            other => return Err(Failure::new(format!("BGSAVE was answered with {other:?}"))),
        }
        while info(&mut client, "rdb_bgsave_in_progress")? > 0.0 {
            if begun.elapsed() > SNAPSHOT_TIMEOUT {
                return Err(Failure::new("timed out waiting for a snapshot"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let status = info_text(&mut client, "rdb_last_bgsave_status")?;
        if status != "ok" {
            return Err(Failure::new(format!("a snapshot ended with `{status}`")));
        }
        taken += 1;
    }
    Ok((taken, begun.elapsed()))
}

fn slowest_sync(server: &Server) -> Result<Option<Duration>, Failure> {
    match server.system() {
        System::Idemd => {
            let usec = info(&mut server.client()?, "wal_sync_usec_max")?;
            Ok(Some(Duration::from_secs_f64(usec / 1e6)))
        }
        System::Redis => Ok(None),
    }
}

/// The used bytes of the log. idemd preallocates its segments, so this asks `walctl verify` instead of using file
/// sizes.
fn log_bytes(testbed: &Testbed, system: System, dir: &Path) -> Result<u64, Failure> {
    match system {
        System::Idemd => verify(testbed, dir),
        System::Redis => {
            let log = dir.join("appendonlydir");
            let sizes = std::fs::read_dir(&log).and_then(|files| {
                files
                    .map(|file| Ok(file?.metadata()?.len()))
                    .sum::<io::Result<u64>>()
            });
            sizes.map_err(Failure::io(log.display()))
        }
    }
}

/// Runs `walctl verify` on the server's core. Returns the bytes used in all segments.
fn verify(testbed: &Testbed, dir: &Path) -> Result<u64, Failure> {
    let output = pin::on_server_core(testbed.cores, || {
        Command::new(&testbed.walctl)
            .arg("verify")
            .arg(dir)
            .arg("--json")
            .stdin(Stdio::null())
            .output()
            .map_err(Failure::io(format_args!("starting {}", testbed.walctl.display())))
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    let verdict: Option<Json> = text
        .lines()
        .last()
        .and_then(|line| serde_json::from_str(line).ok());
    let segments = verdict
        .as_ref()
        .and_then(|verdict| verdict["segments"].as_array());
    let used = segments.and_then(|segments| {
        segments
            .iter()
            .map(|segment| segment["used_bytes"].as_u64())
            .sum::<Option<u64>>()
    });
    used.ok_or_else(|| Failure::new(format!("unexpected output of walctl verify: `{text}`")))
}

fn longest(measured: &Measurement) -> Duration {
    Duration::from_nanos(measured.latency.max())
}

pub(super) fn rate(measured: &Measurement) -> f64 {
    to_f64(measured.operations) / measured.elapsed.as_secs_f64()
}
