//! Clients that compete for the same keys, and an observer that reads the keys back.
//!
//! A history shows a lost write only if a later command asks for it. The observer sends those commands.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use idem_harness::ledger::{Recorder, read_key};
use idem_harness::model::{self, Clocks, Keys, Outcome};
use idem_harness::progress::{Progress, StopOnDrop};
use idem_harness::wait::wait_up_to;

use crate::client::{Client, Shared};
use crate::history::{History, Outcomes};

/// Half of the keys are for Porcupine. A slot move would convert the deadline of a string.
const KEYS: [Keys; 8] = [
    Keys::Timeless,
    Keys::Jobs,
    Keys::Timeless,
    Keys::Jobs,
    Keys::Timeless,
    Keys::Merged,
    Keys::Timeless,
    Keys::Brief,
];
const CLIENTS: u64 = 8;
/// Each client sends a burst of commands in each period. The fixed rate bounds the size of the history.
const PERIOD: Duration = Duration::from_millis(100);
const COMMANDS_PER_BURST: usize = 4;
/// Half of the clients give up early, and use the new primary while the old one is paused or cut off.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);
/// The other half still listen when the old primary returns.
const LONG_TIMEOUT: Duration = Duration::from_secs(8);
/// Without faults, the servers must answer within this time, also on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The running clients.
pub struct Workload {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    stop: Option<StopOnDrop>,
    observer: Client,
    /// The index of the first call whose key the observer has not read since.
    unread: usize,
}

impl Workload {
    /// Starts the clients, which write their history into the directory `out`. `nodes` maps each announced address to
    /// the listening one.
    pub fn start(nodes: BTreeMap<SocketAddr, SocketAddr>, seed: u64, out: &Path) -> Workload {
        let shared = Arc::new(Shared {
            nodes,
            history: History::create(out),
            recorder: Recorder::new(&KEYS),
            answers: Progress::default(),
        });
        let origin = Instant::now();
        let spawn = |id| {
            let timeout = if id < CLIENTS / 2 {
                SHORT_TIMEOUT
            } else {
                LONG_TIMEOUT
            };
            let client = Client::new(id, &shared, timeout, seed);
            let shared = Arc::clone(&shared);
            thread::spawn(move || compete(client, &shared, origin))
        };
        Workload {
            threads: (0..CLIENTS).map(spawn).collect(),
            stop: Some(shared.answers.stop_on_drop()),
            observer: Client::new(CLIENTS, &shared, LONG_TIMEOUT, seed),
            unread: 0,
            shared,
        }
    }

    /// Waits until the clients have got `count` more replies that are not errors.
    pub fn wait_for_answers(&self, count: u64) {
        let answers = &self.shared.answers;
        let goal = answers.count() + count;
        wait_up_to(RECOVERY_TIMEOUT, "the clients get answers", || {
            answers.count() >= goal
        });
    }

    /// Reads each key that the clients have used since the last call.
    pub(crate) fn read_new_keys(&mut self) {
        let ledger = self.shared.recorder.ledger();
        let calls = ledger.calls[self.unread..]
            .iter()
            .filter(|call| call.client < CLIENTS);
        let keys = BTreeSet::from_iter(calls.map(|call| call.command.key.clone()));
        self.unread = ledger.calls.len();
        drop(ledger);
        for key in keys {
            read_key(&key, |command| {
                let mut answer = None;
                wait_up_to(RECOVERY_TIMEOUT, &format!("a node answers for {key}"), || {
                    answer = self.observer.call(&command);
                    answer.is_some()
                });
                answer.expect("the wait has ended")
            });
        }
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        self.shared.history.outcomes()
    }

    /// Stops the clients, and reads every key of the run. Returns the model's violations.
    pub fn finish(&mut self) -> Vec<String> {
        self.stop = None;
        for thread in self.threads.drain(..) {
            thread.join().expect("no client has panicked");
        }
        self.unread = 0;
        self.read_new_keys();
        let mut ledger = self.shared.recorder.ledger();
        // These clients give up on purpose.
        for call in &mut ledger.calls {
            if call.outcome == Outcome::TimedOut {
                call.outcome = Outcome::Unknown;
            }
        }
        model::violations(&ledger.calls, Clocks::Sharded)
    }
}

fn compete(mut client: Client, shared: &Shared, origin: Instant) {
    let mut next_burst = origin;
    while shared.answers.is_running() {
        // All clients wake together, so that their commands overlap despite the low rate.
        while next_burst <= Instant::now() {
            next_burst += PERIOD;
        }
        thread::sleep(next_burst.saturating_duration_since(Instant::now()));
        // A replaced primary must get commands too, although no redirect leads to it.
        if client.rng.chance(10) {
            client.forget_node();
        }
        for _ in 0..COMMANDS_PER_BURST {
            let command = shared.recorder.next(&mut client.rng);
            if client.call(&command).is_some() {
                shared.answers.add_one();
            }
        }
    }
}
