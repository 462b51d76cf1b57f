//! Kills the server at random moments and compares the recovered state with the replies that clients received.
//!
//! One cycle:
//!
//! 1. The server starts. Sometimes it is first killed during recovery.
//! 2. A client reads the horizon, and each key of the last cycle.
//! 3. Four clients send pipelines of the whole workload for a random time.
//! 4. The server gets SIGKILL, or sometimes SIGTERM. Before every third kill, its next write is [torn](tear).
//! 5. `walctl verify --deep` checks the directory, and each transition in its log.
//!
//! At the end, a client reads every key, and the [model](crate::model) judges all calls. A run that has torn no write fails.
//! With small segments and frequent snapshots, kills also hit rotations, snapshots and retention.
//!
//! SIGKILL loses no data that the kernel has, so it cannot show a missing sync. On a [`LossyDisk`] the power is
//! cut first. That cut would also discard a torn write, so such a run tears none.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::env;
use crate::ledger::{Ledger, Recorder};
use crate::model::{self, Action, Call, Clocks, Keys, Outcome};
use crate::nodes::Node;
use crate::process::loopfs::LossyDisk;
use crate::process::{IdemdOptions, tear};
use crate::rng::Rng;
use crate::testdir::TestDir;
use crate::wait::wait_until;
use crate::walctl;

const CLIENTS: u64 = 4;
const PIPELINE_MAX: u64 = 8;
/// The server refuses new operations of one prefix while this many are pending.
const PENDING_MAX: u64 = 20;
/// The exit codes of `walctl verify` that a kill can cause: clean and torn tail.
const CRASH_EXIT_CODES: [i32; 2] = [0, 2];
const TEAR_EVERY_CYCLES: u64 = 3;
/// A tear stops a write after at most this many bytes. Most frames are longer.
const TORN_BYTES_MAX: u64 = 100;
/// The limit also fails other files. The server may then refuse all writes, and never try its log.
const TEAR_WITHIN: Duration = Duration::from_secs(2);
/// A run gives up after this many tears that have missed.
const TEARS_MAX: u64 = 20;
const LOSSY_DISK_BYTES: u64 = 64 << 20;

/// The number of cycles: `IDEM_KILL_CYCLES` if set, otherwise `default`.
pub fn cycles(default: u64) -> u64 {
    env::number("IDEM_KILL_CYCLES", default)
}

/// The server and the disk of a kill loop.
#[derive(Debug)]
pub struct Testbed {
    /// The server.
    pub node: Node,
    /// The seed of the random choices. It begins as that of the directory.
    pub seed: u64,
    /// The disk that loses power at each kill, if any.
    pub lossy_disk: Option<LossyDisk>,
}

impl Testbed {
    /// An ordinary directory.
    pub fn new(dir: TestDir, options: IdemdOptions) -> Testbed {
        Testbed {
            seed: dir.seed(),
            node: Node::in_dir(dir, options),
            lossy_disk: None,
        }
    }

    /// A data directory on a disk that loses power.
    pub fn lossy(dir: TestDir, options: IdemdOptions) -> Testbed {
        let disk = LossyDisk::new(dir.path(), LOSSY_DISK_BYTES).expect("root can mount an image");
        let mut node = Node::in_dir(dir, options.through(disk.enter()));
        node.data = disk.path().join("data");
        Testbed {
            seed: node.dir.seed(),
            node,
            lossy_disk: Some(disk),
        }
    }

    /// The data directory, as this process sees it.
    fn host_dir(&self) -> PathBuf {
        match &self.lossy_disk {
            Some(disk) => disk.host_path().join("data"),
            None => self.node.data.clone(),
        }
    }

    /// Kills the server. On a lossy disk, cuts the power first.
    pub fn kill(&self) {
        if let Some(disk) = &self.lossy_disk {
            disk.cut_power();
        }
        // The server may have exited already, because its writes have failed.
        self.node.server().sigkill();
        if let Some(disk) = &self.lossy_disk {
            disk.restore_power();
        }
    }

    /// Lets the server write only `bytes` of its next frame, and kills it. Returns the time at which that limit began.
    fn tear_and_kill(&self, bytes: u64) -> Instant {
        let server = self.node.server();
        // The end of the log must not move before the limit is set.
        server.pause();
        let offset = tear::next_frame_offset(walctl::verify(&self.host_dir()).last());
        tear::limit_writes(server.pid(), Some(offset + bytes))
            .expect("the server is a child of this process");
        let began = Instant::now();
        server.signal(Signal::CONT);
        wait_until("a write has failed, or the time is up", || {
            server.stderr().contains(tear::WRITE_FAILED) || began.elapsed() >= TEAR_WITHIN
        });
        self.kill();
        began
    }

    /// Starts a server and kills it after the given time, whether or not it is ready.
    fn kill_during_start(&self, after: Duration) {
        let dying = self.node.start_without_waiting();
        dying.wait_exit(after);
        if let Some(disk) = &self.lossy_disk {
            disk.cut_power();
        }
        drop(dying);
        if let Some(disk) = &self.lossy_disk {
            disk.restore_power();
        }
    }

    /// Returns the verdict of `walctl verify`. Fails unless a kill can cause it.
    pub fn verify(&self) -> Result<String, String> {
        // The server may have been killed before it created the directory.
        if !self.host_dir().exists() {
            return Ok("NEW".to_owned());
        }
        let verdict = walctl::verify_deep(&self.host_dir());
        // The kill may also have come before the first log was complete.
        let is_new = verdict.lines.last().is_some_and(|line| line["verdict"] == "NEW");
        if is_new || CRASH_EXIT_CODES.contains(&verdict.code) {
            return Ok(verdict.verdict().to_owned());
        }
        Err(format!(
            "walctl verify exits with {}: {:?} {}",
            verdict.code, verdict.lines, verdict.stderr
        ))
    }
}

/// What a run has done. It displays as one line.
#[derive(Debug, Default)]
pub struct Summary {
    /// The calls of all clients.
    pub ledger: Ledger,
    /// How often each verdict has followed the end of a cycle.
    pub verdicts: BTreeMap<String, u64>,
    /// The cycles that have ended with SIGKILL. Kills during a recovery do not count.
    pub kills: u64,
    /// The attempts to tear a write.
    pub tears: u64,
    /// The attempts that have left a torn tail.
    pub torn: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdicts = Vec::from_iter(
            self.verdicts
                .iter()
                .map(|(word, count)| format!("{count} {word}")),
        );
        write!(
            f,
            "{} kills; verdicts {}; {} of {} tears hit a write; {} calls, {} without a reply",
            self.kills,
            verdicts.join(", "),
            self.torn,
            self.tears,
            self.ledger.calls.len(),
            self.ledger.unknown()
        )
    }
}

/// Runs at least `cycles` cycles on a new data directory. An error describes a violation.
pub fn run(testbed: &mut Testbed, cycles: u64) -> Result<Summary, String> {
    let limit = format!("{}={PENDING_MAX}", Keys::Limited.prefix());
    testbed.node.options = testbed.node.options.clone().option("key-prefixes", limit);
    let can_tear = testbed.lossy_disk.is_none();
    let mut run = Run {
        rng: Rng::new(testbed.seed),
        testbed,
        recorder: Recorder::new(&Keys::ALL),
        unread: 0,
        summary: Summary::default(),
    };
    let mut done = 0;
    while needs_another_cycle(cycles, done, run.acknowledged(), 30) || (can_tear && run.summary.torn == 0) {
        if run.summary.torn == 0 && run.summary.tears == TEARS_MAX {
            return Err(format!("the run has torn no write in {TEARS_MAX} attempts"));
        }
        let tears = can_tear && done % TEAR_EVERY_CYCLES == 1;
        run.cycle(tears)
            .map_err(|error| format!("cycle {done}: {error}"))?;
        done += 1;
    }
    // A final clean shutdown must leave a clean and complete log.
    run.unread = 0;
    run.start();
    run.testbed.node.stop();
    let verdict = walctl::verify(&run.testbed.host_dir());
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
    testbed: &'a mut Testbed,
    recorder: Recorder,
    rng: Rng,
    /// The index of the first call whose key was not read after a restart.
    unread: usize,
    /// Its ledger is empty until the end.
    summary: Summary,
}

impl Run<'_> {
    fn acknowledged(&self) -> u64 {
        self.recorder.ledger().acknowledged() as u64
    }

    fn cycle(&mut self, tears: bool) -> Result<(), String> {
        if self.rng.chance(25) {
            let after = Duration::from_micros(self.rng.below(40_000));
            self.testbed.kill_during_start(after);
            self.testbed.verify()?;
        }
        self.start();
        let torn_at = self.work_until_killed(tears)?;
        let mut ledger = self.recorder.ledger();
        if let Some(torn_at) = torn_at {
            excuse_failing_log(&mut ledger, torn_at);
        }
        ledger.note_crash();
        let verdict = self.testbed.verify()?;
        self.summary.tears += u64::from(tears);
        self.summary.torn += u64::from(tears && verdict == "TORN_TAIL");
        *self.summary.verdicts.entry(verdict).or_default() += 1;
        Ok(())
    }

    /// Starts a server, and reads what the last one has left.
    fn start(&mut self) {
        self.testbed.node.start();
        let mut client = self.testbed.node.client();
        let mut ledger = self.recorder.ledger();
        ledger.call(&mut client, Action::Horizon.on(""));
        ledger.read_back(self.unread, |words| {
            client.call(words).expect("the server replies")
        });
        self.unread = ledger.calls.len();
    }

    /// Returns the time at which the writes of the server began to fail, if it `tears`.
    fn work_until_killed(&mut self, tears: bool) -> Result<Option<Instant>, String> {
        let (recorder, server) = (&self.recorder, self.testbed.node.server());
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
            if tears {
                self.summary.kills += 1;
                let bytes = self.rng.between(1, TORN_BYTES_MAX);
                return Ok(Some(self.testbed.tear_and_kill(bytes)));
            }
            if self.rng.below(8) > 0 {
                self.summary.kills += 1;
                self.testbed.kill();
                return Ok(None);
            }
            server.sigterm();
            let status = server.wait_exit(Duration::from_secs(20));
            match status.code() {
                Some(0) => Ok(None),
                _ => Err(format!(
                    "a stop by SIGTERM ended with {status}: {}",
                    server.stderr()
                )),
            }
        })
    }

    fn judge(self) -> Result<Summary, String> {
        let mut ledger = self.recorder.ledger().clone();
        let mut clocks = Clocks::Steady;
        // The server runs for a moment after its disk has lost power. Its time then stops, and its reads and writes fail.
        if self.testbed.lossy_disk.is_some() {
            clocks = Clocks::Lagging;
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
            None => Ok(Summary {
                ledger,
                ..self.summary
            }),
        }
    }
}

fn is_disk_error(call: &Call) -> bool {
    call.has_error("MISCONF") || call.has_met_unreadable_key()
}

/// A server whose log fails refuses writes, and its time stops. The model knows neither, so it gets only the acknowledged
/// writes of that last moment. A refused command has not run, and every other one may have.
fn excuse_failing_log(ledger: &mut Ledger, since: Instant) {
    ledger
        .calls
        .retain(|call| call.ended < since || !is_disk_error(call));
    let late = ledger.calls.iter_mut().filter(|call| call.ended >= since);
    for call in late.filter(|call| call.reply().is_some() && !call.has_written()) {
        // `Unknown` would last until the crash, and the model would then order this call after the rest of its pipeline.
        call.outcome = Outcome::Interrupted;
    }
}
