//! Clients that send the [workload](crate::model::Workload) to several nodes, and survive their faults.
//!
//! [`crate::cluster`] and [`crate::shards`] choose the roles of the writers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use crate::ledger::{Ledger, Recorder, operation};
use crate::model::{Action, Call, Command, Keys, Outcome, Workload};
use crate::nodes::redirect;
use crate::process::{Client, IdemdOptions};
use crate::progress::{Progress, StopOnDrop};
use crate::rng::Rng;

/// The writes that [`Writers::advance`] waits for. They must exceed the number of writers.
const STRIDE: u64 = 30;
/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(40);
/// A writer sends this many random commands between two pauses.
const BURST_COMMANDS: usize = 3;
const RESULT_BYTES: usize = 12;
const REDIRECTS_MAX: usize = 3;
/// A server closes a connection that has got only `MOVED` or `READONLY` for three seconds and ten replies. A writer
/// reconnects before that, so that a closed connection always points to a fault.
const WRONG_NODE_REPLIES_MAX: u32 = 9;

/// The behavior of one writer.
#[derive(Clone)]
pub(crate) struct Role {
    /// Each command goes to one of these nodes at random, and then follows its redirects.
    pub(crate) nodes: Vec<SocketAddr>,
    /// The certificates and the login.
    pub(crate) options: IdemdOptions,
    /// The pause after a burst. It leaves CPU for the nodes and for other tests.
    pub(crate) pause: Duration,
    /// The writer only begins and completes new keys, so that no command waits for another node's confirmation as a read.
    pub(crate) only_writes: bool,
}

/// The running writers of one test.
pub struct Writers {
    shared: Arc<Shared>,
    running: StopOnDrop,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    recorder: Recorder,
    new_keys: AtomicU64,
    writes: Progress,
}

impl Writers {
    /// The usual kinds of keys. Tests compare the nodes' logs after the writers have stopped, so no record may expire. A slot
    /// move would convert the deadline of a string.
    pub const KEYS: &[Keys] = &[Keys::Timeless, Keys::Jobs, Keys::Merged];

    /// Starts one thread per role, and waits for their first acknowledged writes.
    #[track_caller]
    pub(crate) fn spawn(roles: Vec<Role>, workload: Workload, seed: u64) -> Writers {
        let shared = Arc::new(Shared {
            recorder: Recorder::of(workload),
            new_keys: AtomicU64::default(),
            writes: Progress::default(),
        });
        let spawn = |(id, role)| {
            let writer = Writer {
                id,
                role,
                rng: Rng::new(seed).part(id),
                shared: Arc::clone(&shared),
                connections: BTreeMap::new(),
            };
            std::thread::spawn(move || writer.run())
        };
        let threads = (0..).zip(roles).map(spawn).collect();
        let writers = Writers {
            running: shared.writes.stop_on_drop(),
            shared,
            threads,
        };
        writers.advance();
        writers
    }

    /// Waits for more acknowledged writes than the writers can have in flight.
    #[track_caller]
    pub fn advance(&self) {
        self.shared.writes.wait_for_more(STRIDE);
    }

    /// Sends a command of the test's own, and records it with the writers' calls. `client` must not be a writer's index.
    pub fn send(&self, connection: &mut Client, client: u64, command: Command) -> Call {
        self.shared.recorder.send(connection, client, vec![command])
    }

    /// The calls that have ended since `time`.
    pub fn since(&self, time: Instant) -> Ledger {
        let all = self.shared.recorder.ledger();
        let mut recent = Ledger::default();
        recent
            .calls
            .extend(all.calls.iter().filter(|call| call.ended >= time).cloned());
        recent
    }

    /// Waits for the calls in flight and returns all calls.
    pub fn stop(self) -> Ledger {
        drop(self.running);
        for thread in self.threads {
            thread.join().expect("no node redirects to itself");
        }
        let mut ledger = std::mem::take(&mut *self.shared.recorder.ledger());
        remove_reads_of_replicas(&mut ledger.calls);
        ledger
    }
}

/// A replica answers reads too, and may lag. Only a primary executes the other commands, so a read counts if its
/// client's commands to that node before and after it were executed.
fn remove_reads_of_replicas(calls: &mut Vec<Call>) {
    let is_read = |call: &Call| {
        matches!(
            call.command.action,
            Action::Inspect | Action::Get | Action::ExpireTime
        )
    };
    let mut is_counted = Vec::from_iter(calls.iter().map(|call| !is_read(call)));
    // For each client and node whose last other command was executed, the reads since.
    let mut unconfirmed = BTreeMap::<_, Vec<usize>>::new();
    for (index, call) in calls.iter().enumerate() {
        let link = (call.client, call.node);
        if call.reply().is_none() {
            unconfirmed.remove(&link);
        } else if is_read(call) {
            unconfirmed.entry(link).and_modify(|reads| reads.push(index));
        } else {
            for read in unconfirmed.insert(link, Vec::new()).unwrap_or_default() {
                is_counted[read] = true;
            }
        }
    }
    let all = std::mem::take(calls).into_iter().zip(is_counted);
    *calls = all
        .filter_map(|(call, is_counted)| is_counted.then_some(call))
        .collect();
}

struct Writer {
    id: u64,
    role: Role,
    rng: Rng,
    shared: Arc<Shared>,
    connections: BTreeMap<SocketAddr, Connection>,
}

struct Connection {
    client: Client,
    /// The `MOVED` and `READONLY` replies since the last reply that was not an error.
    wrong_node_replies: u32,
}

impl Writer {
    fn run(mut self) {
        while self.shared.writes.is_running() {
            let is_served = self.send_burst().is_some();
            sleep(if is_served { self.role.pause } else { RETRY_DELAY });
        }
    }

    /// Returns `None` at the first failure.
    fn send_burst(&mut self) -> Option<()> {
        if self.role.only_writes {
            let number = self.shared.new_keys.fetch_add(1, Relaxed);
            for command in operation("new:", number, RESULT_BYTES) {
                self.call(&command)?;
            }
        } else {
            for _ in 0..BURST_COMMANDS {
                let command = self.shared.recorder.next(&mut self.rng);
                self.call(&command)?;
            }
        }
        Some(())
    }

    /// Follows a few redirects. Returns `None` unless a node has executed the command.
    fn call(&mut self, command: &Command) -> Option<()> {
        let mut node = self.rng.pick(&self.role.nodes);
        for _ in 0..=REDIRECTS_MAX {
            let call = self.send(node, command)?;
            if call.has_written() {
                self.shared.writes.add_one();
            }
            let Outcome::Refused(error) = &call.outcome else {
                return call.reply().map(drop);
            };
            let next = redirect(error)?;
            assert_ne!(next, node, "{call:?}");
            node = next;
        }
        None
    }

    /// Returns `None` if the node takes no connection.
    fn send(&mut self, node: SocketAddr, command: &Command) -> Option<Call> {
        let mut connection = match self.connections.remove(&node) {
            Some(connection) => connection,
            None => Connection {
                client: self.role.options.connect(node).ok()?,
                wrong_node_replies: 0,
            },
        };
        let recorder = &self.shared.recorder;
        let call = recorder.send(&mut connection.client, self.id, vec![command.clone()]);
        match call.outcome {
            Outcome::Answered(_) if !call.has_error("") => connection.wrong_node_replies = 0,
            Outcome::Answered(_) | Outcome::Refused(_) => {
                connection.wrong_node_replies +=
                    u32::from(call.has_error("MOVED ") || call.has_error("READONLY "));
            }
            _ => return Some(call),
        }
        if connection.wrong_node_replies < WRONG_NODE_REPLIES_MAX {
            self.connections.insert(node, connection);
        }
        Some(call)
    }
}
