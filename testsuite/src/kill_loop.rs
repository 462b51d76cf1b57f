//! Kills the server at random moments and compares the recovered state with the replies that clients received.
//!
//! One cycle:
//!
//! 1. The server starts. Sometimes it is first killed during recovery.
//! 2. The oracle checks the keys of every writer and the shared keys.
//! 3. Three writers and one reader run for a random time.
//! 4. The server gets SIGKILL, or sometimes SIGTERM.
//! 5. `walctl verify --deep` checks the directory, and each transition in its log.
//!
//! With small segments and frequent snapshots, kills also hit rotations, snapshots and retention.
//!
//! SIGKILL loses no data that the kernel has, so every `appendfsync` policy must pass. On a [`LossyDisk`] the power is
//! cut first, and only `always` can pass.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::env;
use crate::oracle::{Oracle, Reader, Writer};
use crate::process::loopfs::LossyDisk;
use crate::process::{Client, Idemd, IdemdOptions};
use crate::rng::Rng;
use crate::walctl;

const WRITERS: usize = 3;
/// The exit codes of `walctl verify` that a kill can cause: clean, torn tail and unproven tail.
const CRASH_EXIT_CODES: [i32; 3] = [0, 2, 3];

/// The counters of a run.
#[derive(Debug, Default)]
pub struct Summary {
    /// Cycles completed.
    pub cycles: u64,
    /// Operations acknowledged.
    pub acknowledged: u64,
    /// Operations that were in flight at a crash.
    pub unknown: u64,
    /// Reads that returned a value.
    pub observed: u64,
    /// BEGINs that replied `abandoned`.
    pub abandoned: u64,
    /// Starts that were killed before they were ready, or shortly after.
    pub killed_starts: u64,
}

/// The number of cycles: `IDEM_KILL_CYCLES` if set, otherwise `default`.
pub fn cycles(default: u64) -> u64 {
    env::number("IDEM_KILL_CYCLES", default)
}

/// The directory, server options and disk of a kill loop.
#[derive(Debug)]
pub struct Testbed<'a> {
    /// The data directory, as the server sees it.
    pub dir: PathBuf,
    /// How the server is started.
    pub options: IdemdOptions,
    /// The disk that loses power at each kill, if any.
    pub lossy_disk: Option<&'a LossyDisk>,
}

impl Testbed<'_> {
    /// An ordinary directory.
    pub fn new(dir: &Path, options: IdemdOptions) -> Testbed<'static> {
        Testbed {
            dir: dir.to_owned(),
            options,
            lossy_disk: None,
        }
    }

    /// A data directory on a disk that loses power.
    pub fn lossy(disk: &LossyDisk, options: IdemdOptions) -> Testbed<'_> {
        Testbed {
            dir: disk.path().join("data"),
            options: options.through(disk.enter()),
            lossy_disk: Some(disk),
        }
    }

    /// The data directory, as this process sees it.
    fn host_dir(&self) -> PathBuf {
        self.lossy_disk
            .map_or_else(|| self.dir.clone(), |disk| disk.host_path().join("data"))
    }

    /// Starts a server.
    pub fn start(&self) -> Idemd {
        Idemd::start(&self.dir, &self.options)
    }

    /// Kills the server. On a lossy disk, cuts the power first.
    pub fn kill(&self, server: &Idemd) {
        if let Some(disk) = self.lossy_disk {
            disk.cut_power();
        }
        server.sigkill();
        if let Some(disk) = self.lossy_disk {
            disk.restore_power();
        }
    }

    /// Starts a server and kills it after the given time, whether or not it is ready.
    fn kill_during_start(&self, after: Duration) {
        let dying = Idemd::start_without_waiting(&self.dir, &self.options);
        dying.wait_exit(after);
        if let Some(disk) = self.lossy_disk {
            disk.cut_power();
        }
        drop(dying);
        if let Some(disk) = self.lossy_disk {
            disk.restore_power();
        }
    }

    /// Checks that `walctl verify` gives a verdict that a kill can cause.
    pub fn verify(&self) -> Result<(), String> {
        // The server may have been killed before it created the directory.
        if !self.host_dir().exists() {
            return Ok(());
        }
        let verdict = walctl::verify_deep(&self.host_dir());
        if CRASH_EXIT_CODES.contains(&verdict.code) {
            return Ok(());
        }
        Err(format!(
            "walctl verify exits with {}: {:?} {}",
            verdict.code, verdict.lines, verdict.stderr
        ))
    }
}

/// Runs at least `cycles` cycles on a new data directory. The error is a violation, with the cycle in which it was found.
pub fn run(testbed: &Testbed<'_>, seed: u64, cycles: u64) -> Result<Summary, String> {
    let rng = Rng::new(seed);
    let mut clients = Clients {
        oracle: Oracle::new(WRITERS),
        writers: (0..WRITERS)
            .map(|index| {
                Writer::new(
                    index,
                    rng.part(u64::try_from(index).expect("the number is small")),
                )
            })
            .collect(),
        reader: Reader::new(WRITERS, rng.part(100)),
    };
    clients.oracle.disk_may_fail = testbed.lossy_disk.is_some();
    let mut plan = rng.part(200);
    let mut summary = Summary::default();
    while needs_another_cycle(cycles, summary.cycles, summary.acknowledged, 100) {
        one_cycle(testbed, &mut plan, &mut clients, &mut summary)
            .map_err(|error| format!("cycle {}: {error}", summary.cycles))?;
        summary.cycles += 1;
        summary.acknowledged = clients.writers.iter().map(|writer| writer.acknowledged).sum();
    }
    // A final clean shutdown must leave a clean and complete log.
    let server = testbed.start();
    clients.resume(&server)?;
    server.stop();
    let verdict = walctl::verify(&testbed.host_dir());
    if (verdict.code, verdict.letter()) != (0, "A") {
        return Err(format!("after a clean stop: {}", verdict.last()));
    }
    summary.unknown = clients.writers.iter().map(|writer| writer.unknown).sum();
    summary.observed = clients.reader.observed;
    summary.abandoned = clients.oracle.shared.abandoned();
    Ok(summary)
}

/// A run must acknowledge `per_cycle` writes for each planned cycle, or it proves little. A cycle has a fixed duration,
/// so a busy machine needs more cycles than planned.
pub(crate) fn needs_another_cycle(planned: u64, done: u64, acknowledged: u64, per_cycle: u64) -> bool {
    let is_enough = acknowledged >= planned * per_cycle;
    assert!(
        is_enough || done < 20 * planned,
        "{done} cycles have acknowledged only {acknowledged} writes"
    );
    done < planned || !is_enough
}

struct Clients {
    oracle: Oracle,
    writers: Vec<Writer>,
    reader: Reader,
}

fn one_cycle(
    testbed: &Testbed<'_>,
    plan: &mut Rng,
    clients: &mut Clients,
    summary: &mut Summary,
) -> Result<(), String> {
    if plan.below(4) == 0 {
        testbed.kill_during_start(Duration::from_micros(plan.below(40_000)));
        summary.killed_starts += 1;
        testbed.verify()?;
    }
    let server = testbed.start();
    clients.resume(&server)?;
    let work = Duration::from_micros(plan.between(5_000, 250_000));
    let graceful = plan.below(8) == 0;
    clients.work_until_killed(testbed, &server, work, graceful)?;
    drop(server);
    testbed.verify()
}

impl Clients {
    fn resume(&mut self, server: &Idemd) -> Result<(), String> {
        let mut client = server.client();
        for writer in &mut self.writers {
            writer.resume(&mut client, &self.oracle)?;
        }
        self.oracle.shared.check(&mut client)
    }

    fn work_until_killed(
        &mut self,
        testbed: &Testbed<'_>,
        server: &Idemd,
        work: Duration,
        graceful: bool,
    ) -> Result<(), String> {
        let oracle = &self.oracle;
        let connect = || Client::connect(server.address()).map_err(|error| format!("no connection: {error}"));
        std::thread::scope(|scope| {
            let mut workers = Vec::new();
            for writer in &mut self.writers {
                let mut client = connect()?;
                workers.push(scope.spawn(move || writer.work(&mut client, oracle)));
            }
            let mut client = connect()?;
            let reader = &mut self.reader;
            workers.push(scope.spawn(move || reader.work(&mut client, oracle)));
            let end = Instant::now() + work;
            // A worker exits early on a violation, so stop waiting then.
            while Instant::now() < end && !workers.iter().any(|worker| worker.is_finished()) {
                std::thread::sleep(Duration::from_micros(200));
            }
            let died = server.has_exited();
            if graceful {
                server.sigterm();
                let status = server.wait_exit(Duration::from_secs(20));
                if status.code() != Some(0) {
                    return Err(format!(
                        "a stop by SIGTERM ended with {status}: {}",
                        server.stderr()
                    ));
                }
            } else {
                testbed.kill(server);
            }
            for worker in workers {
                worker.join().map_err(|_| "a client panicked".to_owned())??;
            }
            if died {
                Err(format!("the server exited before the kill: {}", server.stderr()))
            } else {
                Ok(())
            }
        })
    }
}
