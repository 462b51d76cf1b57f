//! idemd's side of the part `capacity`.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use idem_harness::process::IdemdOptions;

use super::disk::{Device, disk_bytes, evict, written_bytes};
use super::figures::{CONNECTIONS, Fill, IdemdRound, SAMPLE_EVERY, Stop};
use crate::convert::to_f64;
use crate::failure::Failure;
use crate::load::{self, Connections, Measurement, Numbers, Plan};
use crate::million::rate;
use crate::options::Options;
use crate::pin;
use crate::server::{Server, Testbed, info, info_text, kill_with_parent};
use crate::wire::{Dialect, Phase};

/// The limit for each step.
const TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The rate of a stop is that of its last operations, at most this many. A pipeline sends the earlier ones, to save time.
const MEASURED_MAX: u64 = 3_000_000;
const FILL_DEPTH: u64 = 64;
const REPLAYS_MAX: u64 = 500_000;

pub(super) fn measure(testbed: &Testbed, options: &Options) -> Result<IdemdRound, Failure> {
    let dir = testbed.root.join("idemd-capacity");
    // A small run must read from files too.
    let default_bytes = idem_server::config::Options::default().result_memory_bytes;
    let limit_bytes = default_bytes.min(options.operations * options.result_bytes as u64 / 10 + 1);
    let flags = IdemdOptions::for_binary(&testbed.idemd)
        .through(kill_with_parent())
        .start_timeout(TIMEOUT)
        .option("result-memory-bytes", limit_bytes.to_string());
    let start = |dir: &Path| pin::on_server_core(testbed.cores, || Server::start_with(dir, &flags));

    let device = Device::watch(&testbed.root);
    let server = start(&dir)?;
    let stops = fill(&server, &dir, &device, options, limit_bytes)?;
    let small = start(&dir.with_extension("small"))?;
    let (decline, operations) = compare_sizes([&server, &small], options)?;
    small.kill_and_remove()?;
    let peak_bytes = number(&server, "used_memory_rss_peak")?;
    server.kill();
    let server = start(&dir)?;
    let resident_bytes = server.resident_bytes()?;
    eprintln!("idemd started in {:.1?}", server.startup_time);
    settle(&server, options)?;
    let (replay_rate, bystander_p99) = replay(&server, &dir, options, operations)?;

    let replica_flags = flags.clone().option("replicaof", server.address().to_string());
    let replica = Server::start_with(&dir.with_extension("replica"), &replica_flags)?;
    let copied = info_text(&mut replica.client()?, "idem_records")?;
    if copied != info_text(&mut server.client()?, "idem_records")? {
        return Err(Failure::new(format!("the replica has only {copied} records")));
    }
    let round = IdemdRound {
        stops,
        decline,
        start: server.startup_time,
        resident_bytes,
        peak_bytes,
        replay_rate,
        bystander_p99,
        copy: replica.startup_time,
    };
    replica.kill_and_remove()?;
    server.kill_and_remove()?;
    Ok(round)
}

fn number(server: &Server, field: &str) -> Result<u64, Failure> {
    info_text(&mut server.client()?, field)?
        .parse()
        .map_err(|_| Failure::new(format!("INFO field {field} is not a number")))
}

fn connect(server: &Server, options: &Options) -> Result<Connections, Failure> {
    let count = usize::try_from(CONNECTIONS).expect("the count is small");
    let mut connections = Connections::open(server.address(), server.dialect(), count)?;
    connections.set_result_bytes(options.result_bytes);
    Ok(connections)
}

fn run(
    connections: &mut Connections,
    phase: Phase,
    numbers: Numbers,
    count: u64,
) -> Result<Measurement, Failure> {
    connections.run(&Plan {
        phase,
        depth: 1,
        numbers,
        stop: load::Stop::After(TIMEOUT, count),
    })
}

/// Waits until no snapshot is running.
fn finish_snapshots(server: &Server) -> Result<(), Failure> {
    let mut client = server.client()?;
    while info(&mut client, "rdb_bgsave_in_progress")? > 0.0 {
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

fn settle(server: &Server, options: &Options) -> Result<(), Failure> {
    finish_snapshots(server)?;
    if options.wait_for_idle {
        server.wait_for_idle()?;
    }
    Ok(())
}

fn fill(
    server: &Server,
    dir: &Path,
    device: &Device,
    options: &Options,
    limit_bytes: u64,
) -> Result<Vec<Stop>, Failure> {
    settle(server, options)?;
    let (mut connections, empty_bytes) = (connect(server, options)?, server.resident_bytes()?);
    connections.complete_each_begin();
    let (mut stops, mut done) = (Vec::new(), 0);
    for operations in [1, 10, 30, 100].map(|percent| (options.operations * percent).div_ceil(100)) {
        if let count @ 1.. = (operations - done).saturating_sub(MEASURED_MAX) {
            connections.run(&Plan {
                phase: Phase::Begin,
                depth: FILL_DEPTH,
                numbers: Numbers::From(done),
                stop: load::Stop::After(TIMEOUT, count),
            })?;
            done += count;
        }
        server
            .client()?
            .call(&[b"CONFIG", b"RESETSTAT"])
            .map_err(|error| Failure::new(error.to_string()))?;
        // The time includes the rest of the running snapshot.
        let began = Instant::now();
        let measured = run(
            &mut connections,
            Phase::Begin,
            Numbers::From(done),
            operations - done,
        )?;
        finish_snapshots(server)?;

        let stop = Stop {
            fill: Fill {
                operations,
                rate: to_f64(operations - done) / began.elapsed().as_secs_f64(),
                written_bytes: written_bytes(server.pid())?,
                device_bytes: device.written_bytes(),
                disk_bytes: disk_bytes(dir)?,
            },
            log_bytes: number(server, "wal_lsn")?,
            index_bytes: number(server, "index_memory_bytes")?,
            slowest_sync: Duration::from_micros(number(server, "wal_sync_usec_max")?),
            memory_bytes: server.resident_bytes()?.saturating_sub(empty_bytes + limit_bytes),
            pause: Duration::from_nanos(measured.latency.max()),
        };
        eprintln!(
            "idemd completed {operations} operations at {:.0}/s",
            stop.fill.rate
        );
        stops.push(stop);
        done = operations;
    }
    Ok(stops)
}

/// Alternates between the full server and one with about a hundredth of its records. The first and the last stop are too
/// far apart, because the speed of a shared machine changes. Returns the median ratio, and the full server's operations.
fn compare_sizes(servers: [&Server; 2], options: &Options) -> Result<(f64, u64), Failure> {
    let (count, mut done, mut ratios) = (
        options.operations.div_ceil(350),
        [options.operations, 0],
        [0.0; 7],
    );
    for ratio in &mut ratios {
        let mut rates = [0.0; 2];
        for ((server, done), measured) in servers.iter().zip(&mut done).zip(&mut rates) {
            let mut connections = connect(server, options)?;
            connections.complete_each_begin();
            *measured = rate(&run(&mut connections, Phase::Begin, Numbers::From(*done), count)?);
            *done += count;
            // Both servers share a core.
            settle(server, options)?;
        }
        *ratio = rates[0] / rates[1];
    }
    ratios.sort_by(f64::total_cmp);
    Ok((ratios[ratios.len() / 2], done[0]))
}

/// Returns the rate of replays from disk, and the latencies of another client.
fn replay(
    server: &Server,
    dir: &Path,
    options: &Options,
    operations: u64,
) -> Result<(f64, [Duration; 3]), Failure> {
    let (mut connections, mut first) = (connect(server, options)?, operations);
    let count = (operations / SAMPLE_EVERY).clamp(1, REPLAYS_MAX);
    // The newest results are in memory, and the older half is on disk.
    let newest = Numbers::Cycle {
        first: operations - 1,
        count: 1,
    };
    let ((), alone) = beside_bystander(server, &mut first, || {
        std::thread::sleep(options.snapshot_time);
        Ok(())
    })?;
    let (_, beside_memory) = beside_bystander(server, &mut first, || {
        run(&mut connections, Phase::Replay, newest, count)
    })?;
    evict(dir)?;
    let older = Numbers::Scattered(operations.div_ceil(2));
    let (cold, beside_disk) = beside_bystander(server, &mut first, || {
        run(&mut connections, Phase::Replay, older, count)
    })?;
    Ok((rate(&cold), [alone, beside_memory, beside_disk]))
}

/// Runs `work` while one client acquires new keys from `first` on. Also returns the p99 latency of that client.
fn beside_bystander<T>(
    server: &Server,
    first: &mut u64,
    work: impl FnOnce() -> Result<T, Failure>,
) -> Result<(T, Duration), Failure> {
    let (address, is_done) = (server.address(), AtomicBool::new(false));
    let plan = Plan {
        phase: Phase::Begin,
        depth: 1,
        numbers: Numbers::From(*first),
        stop: load::Stop::When(&is_done),
    };
    let (result, measured) = std::thread::scope(|scope| {
        let thread = scope.spawn(|| Connections::open(address, &Dialect::Idem, 1)?.run(&plan));
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        (result, thread.join())
    });
    let measured = measured.map_err(|_| Failure::new("the other client's thread panicked"))??;
    *first += measured.operations;
    Ok((
        result?,
        Duration::from_nanos(measured.latency.value_at_quantile(0.99)),
    ))
}
