//! Measures the time of a full copy, the lag of a replica, and what a slow replica costs the primary.
//!
//! The primary has the server's core. The replica shares the generator's core, and both use the same disk.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use idem_harness::process::Client;
use idem_harness::process::namespace::SmallDisk;
use idem_protocol::resp::value::Value;
use rustix::process::Signal;

use super::convert::to_f64;
use super::failure::Failure;
use super::load::{Connections, Numbers, Plan, Stop, latency_histogram};
use super::million::{rate, take_snapshots};
use super::options::Options;
use super::server::{Server, System, Testbed, info, info_text};
use super::throttle::{Throttle, UNLIMITED};
use super::wire::Phase;

const CONNECTIONS: usize = 50;
/// The time limit for a load or a copy.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between two samples of the lag.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(2);
/// The pause between two reads of the replica within a sample.
const SAMPLE_POLL: Duration = Duration::from_micros(100);
/// The pause between two checks of a copy's progress.
const COPY_POLL: Duration = Duration::from_millis(10);
/// The file that takes all free space of a replica's disk.
const FILLER: &str = "filler";

/// The results of one round.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Replication {
    /// The pending records in a full copy.
    pub records: u64,
    /// The copy of an idemd that has no snapshot.
    pub from_log: FullCopy,
    /// The copy of an idemd that has a current snapshot.
    pub from_snapshot: FullCopy,
    /// The copy of Redis.
    pub redis: FullCopy,
    /// The lag of an idemd replica.
    pub lag: Lag,
    /// The primary without a replica.
    pub alone: PrimaryCost,
    /// The primary with a replica that is stopped by SIGSTOP.
    pub stopped: PrimaryCost,
    /// The primary with a replica whose link carries a tenth of the write rate.
    pub throttled: PrimaryCost,
    /// The primary with a replica whose link stays open but carries nothing.
    pub half_open: PrimaryCost,
    /// The primary with a replica whose disk is full. `None` without the permission to mount.
    pub full_disk: Option<PrimaryCost>,
}

/// Seconds since the start of an empty replica's process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FullCopy {
    /// Until the replica serves all records.
    pub readable: f64,
    /// Until the replica would also recover them after a crash.
    pub durable: f64,
}

/// The time from the primary's reply to a write until a reader of the replica sees the write.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Lag {
    /// BEGINs per second at full load, without a replica.
    pub full_rate: f64,
    /// BEGINs per second while the lag was sampled.
    pub rate: f64,
    /// p50, p99 and maximum.
    pub lag_ms: [f64; 3],
    /// The replica's slowest sync. A reader waits for it, so the maximum lag is rarely lower.
    pub slowest_sync_ms: f64,
}

/// A fixed number of BEGINs on a new primary.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PrimaryCost {
    /// BEGINs per second.
    pub rate: f64,
    /// The p99 of their latency.
    pub p99_usec: f64,
    /// Growth of resident memory, including the records.
    pub memory_bytes: f64,
    /// Growth of the log.
    pub logged_bytes: f64,
}

#[derive(Clone, Copy)]
enum SlowReplica<'a> {
    Absent,
    Stopped,
    Throttled { bytes_per_second: u64 },
    HalfOpen,
    FullDisk(&'a SmallDisk),
}

/// Measures one round.
pub(crate) fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Replication, Failure> {
    let bench = Bench { testbed, options };
    let mut result = Replication {
        records: options.records,
        ..Replication::default()
    };
    for system in System::order_in_round(round) {
        let primary = bench.start_primary(system)?;
        connect(&primary)?.run(&begins(16, 0, Stop::After(TIMEOUT, options.records)))?;
        bench.wait_for_idle(&primary)?;
        match system {
            System::Idemd => {
                result.from_log = bench.full_copy(&primary)?;
                take_snapshots(&primary, Duration::ZERO)?;
                result.from_snapshot = bench.full_copy(&primary)?;
            }
            System::Redis => result.redis = bench.full_copy(&primary)?,
        }
        primary.kill_and_remove()?;
    }
    let (lag, log_bytes_per_second) = bench.lag()?;
    result.lag = lag;
    let bytes_per_second = log_bytes_per_second / 10;
    let disk = bench.small_disk()?;
    let mut runs = vec![
        (&mut result.alone, SlowReplica::Absent),
        (&mut result.stopped, SlowReplica::Stopped),
        (&mut result.throttled, SlowReplica::Throttled { bytes_per_second }),
        (&mut result.half_open, SlowReplica::HalfOpen),
    ];
    if let Some(disk) = &disk {
        runs.push((
            result.full_disk.get_or_insert_default(),
            SlowReplica::FullDisk(disk),
        ));
    }
    let first = round % runs.len();
    runs.rotate_left(first);
    for (cost, replica) in runs {
        *cost = bench.primary_cost(replica)?;
    }
    eprintln!(
        "round {}: full copy {:.2} s, Redis {:.2} s; p99 of the lag {:.1} ms, max {:.1} ms, slowest sync of the replica {:.1} ms",
        round + 1,
        result.from_snapshot.durable,
        result.redis.durable,
        lag.lag_ms[1],
        lag.lag_ms[2],
        lag.slowest_sync_ms
    );
    Ok(result)
}

struct Bench<'a> {
    testbed: &'a Testbed,
    options: &'a Options,
}

impl Bench<'_> {
    fn start_primary(&self, system: System) -> Result<Server, Failure> {
        let dir = self.testbed.root.join("primary");
        let primary = Server::start(self.testbed, system, &dir)?;
        self.wait_for_idle(&primary)?;
        Ok(primary)
    }

    /// Starts an idemd replica that connects to `address`, and waits until it has caught up.
    fn attach_replica(&self, primary: &Server, address: SocketAddr) -> Result<Server, Failure> {
        let replica = primary.start_replica(self.testbed, address)?;
        wait_until_durable(primary, &replica)?;
        self.wait_for_idle(&replica)?;
        Ok(replica)
    }

    fn wait_for_idle(&self, server: &Server) -> Result<(), Failure> {
        if self.options.wait_for_idle {
            server.wait_for_idle()?;
        }
        Ok(())
    }

    fn full_copy(&self, primary: &Server) -> Result<FullCopy, Failure> {
        let keys = call(&mut primary.client()?, &[b"DBSIZE"])?;
        let begun = Instant::now();
        let replica = primary.start_replica(self.testbed, primary.address())?;
        let mut client = replica.client()?;
        poll(COPY_POLL, || Ok(call(&mut client, &[b"DBSIZE"])? == keys))?;
        let readable = begun.elapsed().as_secs_f64();
        wait_until_durable(primary, &replica)?;
        let durable = begun.elapsed().as_secs_f64();
        replica.kill_and_remove()?;
        Ok(FullCopy { readable, durable })
    }

    /// Also returns the bytes per second that the primary logs at full load.
    fn lag(&self) -> Result<(Lag, u64), Failure> {
        let stop = |phases| Stop::After(self.options.phase_time * phases, self.options.phase_operations);
        let primary = self.start_primary(System::Idemd)?;
        let full = connect(&primary)?.run(&begins(1, 0, stop(1)))?;
        let logged = primary.client()?.info("wal_lsn");
        let log_bytes_per_second = logged * 1000 / (nanoseconds(full.elapsed) / 1_000_000).max(1);
        let replica = self.attach_replica(&primary, primary.address())?;
        let (half, samples) = std::thread::scope(|scope| {
            let load = scope.spawn(|| {
                let mut connections = connect(&primary)?;
                connections.limit_rate(rate(&full) / 2.0);
                connections.run(&begins(1, full.operations, stop(3)))
            });
            let samples = sample_lag(&primary, &replica, || load.is_finished());
            (load.join(), samples)
        });
        let half = half.map_err(|_| Failure::new("the load thread panicked"))??;
        let samples = samples?;
        let slowest_sync_ms = info(&mut replica.client()?, "wal_sync_usec_max")? / 1e3;
        replica.kill_and_remove()?;
        primary.kill_and_remove()?;
        let lag = Lag {
            full_rate: rate(&full),
            rate: rate(&half),
            slowest_sync_ms,
            lag_ms: [0.5, 0.99, 1.0].map(|quantile| to_f64(samples.value_at_quantile(quantile)) / 1e6),
        };
        Ok((lag, log_bytes_per_second))
    }

    /// A disk that holds the log of one [`Bench::primary_cost`]. `None` without the permission to mount.
    fn small_disk(&self) -> Result<Option<SmallDisk>, Failure> {
        let dir = self.testbed.root.join("small-disk");
        let dir = fs::create_dir_all(&dir)
            .and_then(|()| dir.canonicalize())
            .map_err(Failure::io(dir.display()))?;
        // A BEGIN logs about 160 bytes.
        let disk = SmallDisk::mount(&dir, (16 << 20) + 400 * self.cost_records());
        Ok(disk
            .map_err(|reason| eprintln!("the replica with a full disk is not measured: {reason}"))
            .ok())
    }

    /// Starts a replica on `disk`, fills the disk, and writes until the replica has used up its preallocated space.
    fn attach_full_replica(&self, primary: &Server, disk: &SmallDisk) -> Result<Server, Failure> {
        let replica = primary.start_replica_on(self.testbed, primary.address(), Some(disk))?;
        wait_until_durable(primary, &replica)?;
        let mut filler = File::create(disk.host_path().join(FILLER)).map_err(Failure::io(FILLER))?;
        // This ends with an error when the disk is full.
        let _ = io::copy(&mut io::repeat(0), &mut filler);
        let (mut writer, mut reader) = (primary.client()?, replica.client()?);
        let padding = vec![0; 64 << 10];
        poll(SAMPLE_POLL, || {
            call(&mut writer, &[b"SET", b"padding", &padding])?;
            Ok(info_text(&mut reader, "master_link_error").is_ok_and(|error| error.contains("disk is full")))
        })?;
        Ok(replica)
    }

    /// Each run stores the same records, so a difference in memory comes from the replica.
    fn cost_records(&self) -> u64 {
        self.options.records.div_ceil(5)
    }

    fn primary_cost(&self, slow: SlowReplica<'_>) -> Result<PrimaryCost, Failure> {
        let primary = self.start_primary(System::Idemd)?;
        let link = Throttle::start(primary.address()).map_err(Failure::io("starting the proxy"))?;
        let replica = match slow {
            SlowReplica::Absent => None,
            SlowReplica::Stopped => {
                let replica = self.attach_replica(&primary, primary.address())?;
                replica.signal(Signal::STOP);
                Some(replica)
            }
            SlowReplica::Throttled { bytes_per_second } => {
                let replica = self.attach_replica(&primary, link.address)?;
                link.set(bytes_per_second);
                Some(replica)
            }
            SlowReplica::HalfOpen => {
                let replica = self.attach_replica(&primary, link.address)?;
                link.silence();
                Some(replica)
            }
            SlowReplica::FullDisk(disk) => Some(self.attach_full_replica(&primary, disk)?),
        };
        let stop = Stop::After(TIMEOUT, self.cost_records());
        let logged = info(&mut primary.client()?, "wal_lsn")?;
        let memory = primary.resident_bytes()?;
        let measured = connect(&primary)?.run(&begins(1, 0, stop))?;
        let cost = PrimaryCost {
            rate: rate(&measured),
            p99_usec: to_f64(measured.latency.value_at_quantile(0.99)) / 1e3,
            memory_bytes: to_f64(primary.resident_bytes()?.saturating_sub(memory)),
            logged_bytes: info(&mut primary.client()?, "wal_lsn")? - logged,
        };
        if let SlowReplica::FullDisk(disk) = slow {
            fs::remove_file(disk.host_path().join(FILLER)).map_err(Failure::io(FILLER))?;
        }
        if let Some(replica) = replica {
            link.set(UNLIMITED);
            replica.signal(Signal::CONT);
            wait_until_durable(&primary, &replica)?;
            replica.kill_and_remove()?;
        }
        primary.kill_and_remove()?;
        Ok(cost)
    }
}

/// Writes markers on the primary until `is_done`, and measures when the replica shows each one.
///
/// The writer does not wait for the reader. Otherwise a stalled replica would suppress the samples that reveal it.
fn sample_lag(
    primary: &Server,
    replica: &Server,
    is_done: impl Fn() -> bool,
) -> Result<Histogram<u64>, Failure> {
    let (mut writer, mut reader) = (primary.client()?, replica.client()?);
    let (markers, written) = mpsc::channel::<(String, Instant)>();
    let reading = std::thread::spawn(move || {
        let mut samples = latency_histogram();
        for (key, acknowledged) in written {
            poll(SAMPLE_POLL, || {
                Ok(call(&mut reader, &[b"GET", key.as_bytes()])?.as_bytes().is_some())
            })?;
            samples.saturating_record(nanoseconds(acknowledged.elapsed()));
        }
        Ok(samples)
    });
    for number in 0_u64.. {
        let key = format!("marker:{number}");
        call(&mut writer, &[b"SET", key.as_bytes(), b"1"])?;
        if markers.send((key, Instant::now())).is_err() || is_done() {
            break;
        }
        std::thread::sleep(SAMPLE_INTERVAL);
    }
    drop(markers);
    reading
        .join()
        .map_err(|_| Failure::new("the reader of the replica panicked"))?
}

/// Waits until the replica of an idle primary has all data on disk.
pub(crate) fn wait_until_durable(primary: &Server, replica: &Server) -> Result<(), Failure> {
    let (mut source, mut target) = (primary.client()?, replica.client()?);
    poll(COPY_POLL, || {
        if info_text(&mut target, "master_link_status")? != "up" {
            return Ok(false);
        }
        Ok(match replica.system() {
            System::Idemd => info(&mut target, "wal_synced_lsn")? >= info(&mut source, "wal_lsn")?,
            // Redis recovers from its AOF, which it rewrites after it has loaded the copy.
            System::Redis => {
                info_text(&mut target, "aof_rewrite_scheduled")? == "0"
                    && info_text(&mut target, "aof_rewrite_in_progress")? == "0"
            }
        })
    })
}

fn poll(pause: Duration, mut is_done: impl FnMut() -> Result<bool, Failure>) -> Result<(), Failure> {
    let begun = Instant::now();
    while !is_done()? {
        if begun.elapsed() > TIMEOUT {
            return Err(Failure::new("timed out waiting for the replica to catch up"));
        }
        std::thread::sleep(pause);
    }
    Ok(())
}

fn call(client: &mut Client, args: &[&[u8]]) -> Result<Value, Failure> {
    client
        .call(args)
        .map_err(|error| Failure::new(format!("{}: {error}", args[0].escape_ascii())))
}

fn connect(server: &Server) -> Result<Connections, Failure> {
    Connections::open(server.address(), server.dialect(), CONNECTIONS)
}

fn begins(depth: u64, first: u64, stop: Stop<'_>) -> Plan<'_> {
    Plan {
        phase: Phase::Begin,
        depth,
        numbers: Numbers::From(first),
        stop,
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
