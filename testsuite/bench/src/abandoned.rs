//! The part `abandoned`: `idemctl pending --abandoned` looks for 50 operations among millions of completed ones.
//!
//! The server is filled in three steps. At each size, other clients begin new operations, alternately alone and while idemctl
//! scans again and again. idemctl shares its core with those clients.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::failure::Failure;
use super::load::{Connections, Numbers, Plan, Stop};
use super::options::Options;
use super::pin;
use super::server::{Server, Testbed, idemd_options, info};
use super::wire::{Dialect, Phase};

const ABANDONED: usize = 50;
/// The numbers of other clients.
pub(crate) const CLIENTS: [usize; 2] = [1, 50];
const TIMEOUT: Duration = Duration::from_secs(3600);

/// The measurements at one size.
#[derive(Clone, Debug)]
pub(crate) struct Search {
    /// The completed operations.
    pub operations: u64,
    /// The share of one core that the idle server spends on counting abandoned records.
    pub idle_cpu: f64,
    /// The reads of result files during all scans.
    pub result_reads: f64,
    /// One entry per round, for each of [`CLIENTS`].
    pub rounds: Vec<[Beside; 2]>,
}

/// Scans beside other clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Beside {
    /// The slowest run of idemctl.
    pub scan: Duration,
    /// The p99 latency of the other clients, without and with scans.
    pub p99: [Duration; 2],
}

/// Measures all sizes.
pub(crate) fn measure(testbed: &Testbed, options: &Options) -> Result<Vec<Search>, Failure> {
    let dir = testbed.root.join("idemd-abandoned");
    let flags = idemd_options(testbed).option("result-memory-bytes", (options.operations * 8).to_string());
    let server = pin::on_server_core(testbed.cores, || Server::start_with(&dir, &flags))?;
    let mut client = server.client()?;
    for number in 0..ABANDONED {
        client.ask(&format!("IDEM dead:{number} BEGIN f o 86400000 HOLD 1"));
    }
    let (mut searches, mut done) = (Vec::new(), 0);
    for operations in [1, 3, 10].map(|tenths| options.operations * tenths / 10) {
        let mut connections = Connections::open(server.address(), &Dialect::Idem, 50)?;
        connections.complete_each_begin();
        let stop = Stop::After(TIMEOUT, operations - done);
        connections.run(&Plan {
            phase: Phase::Begin,
            depth: 16,
            numbers: Numbers::From(done),
            stop,
        })?;
        done = operations;
        // Without results on disk, a count of zero reads would prove nothing.
        let filled = Instant::now();
        while info(&mut client, "rdb_bgsave_in_progress")? > 0.0
            || info(&mut client, "idem_abandoned_records")? < ABANDONED as f64
            || info(&mut client, "results_on_disk")? == 0.0
        {
            if filled.elapsed() > TIMEOUT {
                return Err(Failure::new(
                    "the server has not spilled, or has not counted the abandoned records",
                ));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let (cpu, began) = (server.cpu()?, Instant::now());
        std::thread::sleep(options.snapshot_time * if options.wait_for_idle { 5 } else { 0 });
        let cpu = server.cpu()?.since(cpu);
        let idle_cpu = (cpu.user + cpu.system).div_duration_f64(began.elapsed());
        let mut rounds = vec![[Beside::default(); 2]; options.rounds];
        for (round, pair) in rounds.iter_mut().enumerate() {
            for (beside, clients) in pair.iter_mut().zip(CLIENTS) {
                *beside = scan_beside(testbed, options, &server, clients, round)?;
            }
        }
        eprintln!("searched {operations} operations in {:.2?}", rounds[0][0].scan);
        searches.push(Search {
            operations,
            idle_cpu,
            result_reads: info(&mut client, "result_reads")?,
            rounds,
        });
    }
    server.kill_and_remove()?;
    Ok(searches)
}

fn scan_beside(
    testbed: &Testbed,
    options: &Options,
    server: &Server,
    clients: usize,
    round: usize,
) -> Result<Beside, Failure> {
    let (mut beside, address) = (Beside::default(), server.address());
    for with_scans in [round % 2, 1 - round % 2] {
        // The clients' keys go into another database and are then removed, so that the size stays the same.
        let is_done = AtomicBool::new(false);
        let plan = Plan {
            phase: Phase::Begin,
            depth: 1,
            numbers: Numbers::From(0),
            stop: Stop::When(&is_done),
        };
        let (scanned, measured) = std::thread::scope(|scope| {
            let load = scope.spawn(|| {
                let mut connections = Connections::open(address, &Dialect::Idem, clients)?;
                connections.select(1)?;
                connections.run(&plan)
            });
            let scanned = if with_scans == 1 {
                scan_for(testbed, server, options.snapshot_time)
            } else {
                std::thread::sleep(options.snapshot_time);
                Ok(Duration::ZERO)
            };
            is_done.store(true, Ordering::Relaxed);
            (scanned, load.join())
        });
        let measured = measured.map_err(|_| Failure::new("the other clients' thread panicked"))??;
        beside.scan = beside.scan.max(scanned?);
        beside.p99[with_scans] = Duration::from_nanos(measured.latency.value_at_quantile(0.99));
        let mut client = server.client()?;
        client.ask("SELECT 1");
        client.ask("FLUSHDB");
    }
    Ok(beside)
}

/// Runs idemctl at least once, and again until `time` is over. Returns the longest run.
fn scan_for(testbed: &Testbed, server: &Server, time: Duration) -> Result<Duration, Failure> {
    let (idemctl, first, mut longest) = (
        testbed.idemd.with_file_name("idemctl"),
        Instant::now(),
        Duration::ZERO,
    );
    while longest.is_zero() || first.elapsed() < time {
        let (mut command, began) = (Command::new(&idemctl), Instant::now());
        command
            .args(["pending", "--abandoned", "--json", &server.address().to_string()])
            .env_remove("REDISCLI_AUTH");
        let output = command
            .stdin(Stdio::null())
            .output()
            .map_err(Failure::io(idemctl.display()))?;
        longest = longest.max(began.elapsed());
        if String::from_utf8_lossy(&output.stdout)
            .matches("\"key\":\"dead:")
            .count()
            != ABANDONED
        {
            return Err(Failure::new(format!(
                "idemctl has not found {ABANDONED} operations: {output:?}"
            )));
        }
    }
    Ok(longest)
}
