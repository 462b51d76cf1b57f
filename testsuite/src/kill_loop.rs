//! Kills the server at random moments and compares the recovered state with the replies that clients received.
//!
//! One cycle:
//!
//! 1. The server starts. Sometimes it is first killed during recovery.
//! 2. A client reads the horizon, and each key of the last cycle.
//! 3. Four clients send pipelines of the whole workload for a random time.
//! 4. The server gets SIGKILL, or sometimes SIGTERM.
//! 5. `walctl verify --deep` checks the directory, and each transition in its log.
//!
//! At the end, a client reads every key, and the [model](crate::model) judges all calls.
//! With small segments and frequent snapshots, kills also hit rotations, snapshots and retention.
//!
//! SIGKILL loses no data that the kernel has, so every `appendfsync` policy must pass. On a [`LossyDisk`] the power is
//! cut first, and only `always` can pass.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::env;
use crate::ledger::{Ledger, Recorder};
use crate::model::{self, Action, Call, Clocks, Keys, Outcome};
use crate::process::loopfs::LossyDisk;
use crate::process::{Idemd, IdemdOptions};
use crate::rng::Rng;
use crate::walctl;

const CLIENTS: u64 = 4;
const PIPELINE_MAX: u64 = 8;
/// The server refuses new operations of one prefix while this many are pending.
const PENDING_MAX: u64 = 20;
/// The exit codes of `walctl verify` that a kill can cause: clean, torn tail and unproven tail.
const CRASH_EXIT_CODES: [i32; 3] = [0, 2, 3];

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

/// Runs at least `cycles` cycles on a new data directory. Returns the calls, or a violation.
pub fn run(testbed: &Testbed<'_>, seed: u64, cycles: u64) -> Result<Ledger, String> {
    let limit = format!("{}={PENDING_MAX}", Keys::Limited.prefix());
    let testbed = &Testbed {
        dir: testbed.dir.clone(),
        options: testbed.options.clone().option("key-prefixes", limit),
        lossy_disk: testbed.lossy_disk,
    };
    let mut run = Run {
        testbed,
        recorder: Recorder::new(&Keys::ALL),
        rng: Rng::new(seed),
        unread: 0,
    };
    let mut done = 0;
    while needs_another_cycle(cycles, done, run.acknowledged(), 30) {
        run.cycle().map_err(|error| format!("cycle {done}: {error}"))?;
        done += 1;
    }
    // A final clean shutdown must leave a clean and complete log.
    run.unread = 0;
    run.start().stop();
    let verdict = walctl::verify(&testbed.host_dir());
    if (verdict.code, verdict.letter()) != (0, "A") {
        return Err(format!("after a clean stop: {}", verdict.last()));
    }
    run.judge()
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

struct Run<'a> {
    testbed: &'a Testbed<'a>,
    recorder: Recorder,
    rng: Rng,
    /// The index of the first call whose key was not read after a restart.
    unread: usize,
}

impl Run<'_> {
    fn acknowledged(&self) -> u64 {
        self.recorder.ledger().acknowledged() as u64
    }

    fn cycle(&mut self) -> Result<(), String> {
        if self.rng.chance(25) {
            let after = Duration::from_micros(self.rng.below(40_000));
            self.testbed.kill_during_start(after);
            self.testbed.verify()?;
        }
        let server = self.start();
        self.work_until_killed(&server)?;
        drop(server);
        self.recorder.ledger().note_crash();
        self.testbed.verify()
    }

    /// Starts a server, and reads what the last one has left.
    fn start(&mut self) -> Idemd {
        let server = self.testbed.start();
        let mut client = server.client();
        let mut ledger = self.recorder.ledger();
        ledger.call(&mut client, Action::Horizon.on(""));
        ledger.read_back(self.unread, |words| {
            client.call(words).expect("the server replies")
        });
        self.unread = ledger.calls.len();
        server
    }

    fn work_until_killed(&mut self, server: &Idemd) -> Result<(), String> {
        let recorder = &self.recorder;
        std::thread::scope(|scope| {
            for id in 0..CLIENTS {
                let mut connection = server.client();
                let mut rng = Rng::new(self.rng.next());
                scope.spawn(move || recorder.send_until_lost(&mut connection, id, PIPELINE_MAX, &mut rng));
            }
            std::thread::sleep(Duration::from_micros(self.rng.between(5_000, 250_000)));
            if server.has_exited() {
                return Err(format!("the server exited before the kill: {}", server.stderr()));
            }
            if self.rng.below(8) > 0 {
                self.testbed.kill(server);
                return Ok(());
            }
            server.sigterm();
            let status = server.wait_exit(Duration::from_secs(20));
            match status.code() {
                Some(0) => Ok(()),
                _ => Err(format!(
                    "a stop by SIGTERM ended with {status}: {}",
                    server.stderr()
                )),
            }
        })
    }

    fn judge(self) -> Result<Ledger, String> {
        let mut ledger = self.recorder.ledger().clone();
        let mut clocks = Clocks::Steady;
        // The server runs for a moment after its disk has lost power. Its time then stops, and its reads and writes fail.
        if self.testbed.lossy_disk.is_some() {
            clocks = Clocks::Lagging;
            let is_disk_error = |call: &Call| call.has_error("MISCONF") || call.has_met_unreadable_key();
            ledger
                .calls
                .retain(|call| call.client >= CLIENTS || !is_disk_error(call));
        }
        if let Some(call) = ledger
            .calls
            .iter()
            .find(|call| matches!(call.outcome, Outcome::Refused(_)))
        {
            return Err(format!("the server has refused {call:?}"));
        }
        match model::violations(&ledger.calls, clocks).into_iter().next() {
            Some(violation) => Err(violation),
            None => Ok(ledger),
        }
    }
}
