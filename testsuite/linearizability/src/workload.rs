//! Clients that compete for the same keys, and an observer that reads the keys back.
//!
//! A history shows a lost write only if a later command asks for it. The observer sends those commands.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use idem_harness::progress::StopOnDrop;
use idem_harness::wait::wait_up_to;

use crate::client::{Client, Shared};
use crate::command::{Action, Command, RARE_FINGERPRINT, USUAL_FINGERPRINT};
use crate::history::{History, Outcomes};
use crate::keys::Keys;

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
    stop: StopOnDrop,
    observer: Client,
    first_unread_key: u64,
}

impl Workload {
    /// Starts the clients, which write their history into the directory `out`. `nodes` maps each announced address to
    /// the listening one.
    pub fn start(nodes: BTreeMap<SocketAddr, SocketAddr>, seed: u64, out: &Path) -> Workload {
        let shared = Arc::new(Shared {
            nodes,
            history: History::create(out),
            keys: Keys::default(),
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
            thread::spawn(move || compete(client, &shared.keys, origin))
        };
        Workload {
            threads: (0..CLIENTS).map(spawn).collect(),
            stop: shared.keys.answers.stop_on_drop(),
            observer: Client::new(CLIENTS, &shared, LONG_TIMEOUT, seed),
            first_unread_key: 0,
            shared,
        }
    }

    /// Waits until the clients have got `count` more replies that are not errors.
    pub fn wait_for_answers(&self, count: u64) {
        let answers = &self.shared.keys.answers;
        let goal = answers.count() + count;
        wait_up_to(RECOVERY_TIMEOUT, "the clients get answers", || {
            answers.count() >= goal
        });
    }

    /// Reads each key that was hot since the last call.
    pub(crate) fn read_new_keys(&mut self) {
        let hot = self.shared.keys.hot();
        for key in self.first_unread_key..hot.end {
            read(&mut self.observer, key);
        }
        self.first_unread_key = hot.start;
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        self.shared.history.outcomes()
    }

    /// Stops the clients, and reads every key of the run. Returns the number of commands by outcome.
    pub fn finish(mut self) -> Outcomes {
        drop(self.stop);
        for thread in self.threads {
            thread.join().expect("no client has panicked");
        }
        let keys = &self.shared.keys;
        for key in 0..keys.hot().end {
            if read(&mut self.observer, key) == "[pending]" {
                reveal_owner(&mut self.observer, keys, key);
            }
        }
        self.shared.history.outcomes()
    }
}

fn compete(mut client: Client, keys: &Keys, origin: Instant) {
    let mut next_burst = origin;
    while keys.answers.is_running() {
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
            let command = random_command(&mut client, keys);
            if client.call(&command).is_some() {
                keys.answers.add_one();
            }
        }
    }
}

/// The clients use each other's owners, as resolvers do. COMPLETE and ABORT of one attempt therefore race.
fn random_command(client: &mut Client, keys: &Keys) -> Command {
    let key = keys.pick(&mut client.rng);
    let fingerprint = if client.rng.chance(90) {
        USUAL_FINGERPRINT
    } else {
        RARE_FINGERPRINT
    };
    let new_attempt = client.new_attempt(fingerprint);
    let rng = &mut client.rng;
    let owners = keys.possible_owners(key);
    let known_attempt = match owners.last() {
        None => new_attempt.clone(),
        Some(newest) if rng.chance(75) => newest.clone(),
        Some(_) => owners[rng.index(owners.len())].clone(),
    };
    let options = rng.pick::<&[&str]>(&[&[], &["RETRYABLE"], &["KEEP", "RETRYABLE"]]);
    // With two results per owner, a repeated COMPLETE has either the same result or another one.
    let result = format!("{}-r{}", known_attempt.owner, rng.below(2));
    let (action, attempt) = match rng.below(100) {
        0..45 => (Action::Begin { options }, new_attempt),
        45..55 => (Action::Begin { options }, known_attempt),
        55..75 => (Action::Complete { result }, known_attempt),
        _ => (Action::Abort, known_attempt),
    };
    Command { key, attempt, action }
}

/// Reveals the state, the fingerprint and the result of a key. Returns the last reply.
fn read(observer: &mut Client, key: u64) -> String {
    let mut begin = |fingerprint| {
        let attempt = observer.new_attempt(fingerprint);
        let action = Action::Begin { options: &[] };
        call_until_answered(observer, &Command { key, attempt, action })
    };
    let reply = begin(USUAL_FINGERPRINT);
    if reply == "[conflict]" {
        begin(RARE_FINGERPRINT)
    } else {
        reply
    }
}

/// `pending` names no owner, so it would hide the loss of an ABORT together with the next BEGIN.
fn reveal_owner(observer: &mut Client, keys: &Keys, key: u64) {
    for attempt in keys.possible_owners(key).into_iter().rev() {
        let action = Action::Abort;
        if call_until_answered(observer, &Command { key, attempt, action }) == ":1" {
            return;
        }
    }
}

fn call_until_answered(observer: &mut Client, command: &Command) -> String {
    let mut answer = None;
    let description = format!("a node answers for {}", command.key_name());
    wait_up_to(RECOVERY_TIMEOUT, &description, || {
        answer = observer.call(command);
        answer.is_some()
    });
    answer.expect("the wait has ended")
}
