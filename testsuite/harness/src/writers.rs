//! Clients that compete for the same keys, and record every call in a ledger.
//!
//! [`crate::cluster`] and [`crate::shards`] choose the roles of the writers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use crate::ledger::{Action, Call, Ledger, Outcome, is_kept};
use crate::nodes::redirect;
use crate::process::{Client, IdemdOptions};
use crate::progress::{Progress, StopOnDrop};
use crate::rng::Rng;

/// The pause after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(40);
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
    /// The pause after an operation. It leaves CPU for the nodes and for other tests.
    pub(crate) pause: Duration,
    /// The writer sends no command that could wait for another node's confirmation as a read.
    pub(crate) only_writes: bool,
    /// The writer reads each deadline, which only the COMPLETE of a kept record may change.
    pub(crate) inspects: bool,
    /// The share of attempts for a key of any age. The others use keys near the newest one.
    pub(crate) old_keys_percent: u64,
    /// The operations that the writer keeps pending.
    pub(crate) pending_max: usize,
}

/// The running writers of one test.
pub struct Writers {
    shared: Arc<Shared>,
    running: StopOnDrop,
    threads: Vec<JoinHandle<()>>,
    /// The completions that [`Writers::advance`] waits for.
    stride: u64,
}

#[derive(Default)]
struct Shared {
    ledger: Mutex<Ledger>,
    /// The highest key that is known to exist. Writers choose keys on both sides of it.
    newest_key: AtomicU64,
    attempts: AtomicU64,
    /// The keys and owners of the attempts that have no reply to BEGIN. Any writer repeats them.
    unanswered: Mutex<Vec<(u64, u64)>>,
    completions: Progress,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Writers {
    /// Starts one thread per role, and waits for `stride` completions. That must exceed the number of writers.
    #[track_caller]
    pub(crate) fn spawn(roles: Vec<Role>, seed: u64, stride: u64) -> Writers {
        let (shared, rng) = (Arc::<Shared>::default(), Rng::new(seed));
        let spawn = |(index, role)| {
            let writer = Writer {
                role,
                rng: rng.part(index),
                shared: Arc::clone(&shared),
                connections: BTreeMap::new(),
                pending: Vec::new(),
            };
            std::thread::spawn(move || writer.run())
        };
        let threads = (0..).zip(roles).map(spawn).collect();
        let writers = Writers {
            running: shared.completions.stop_on_drop(),
            shared,
            threads,
            stride,
        };
        writers.advance();
        writers
    }

    /// Waits for more completed operations than the writers can have in flight.
    #[track_caller]
    pub fn advance(&self) {
        self.shared.completions.wait_for_more(self.stride);
    }

    /// The calls that have ended since `time`.
    pub fn since(&self, time: Instant) -> Ledger {
        let ledger = lock(&self.shared.ledger);
        let calls = ledger.calls.iter().filter(|call| call.ended >= time);
        Ledger {
            calls: calls.cloned().collect(),
        }
    }

    /// Waits for the calls in flight and returns all calls.
    pub fn stop(self) -> Ledger {
        drop(self.running);
        for thread in self.threads {
            thread.join().expect("no node redirects to itself");
        }
        std::mem::take(&mut lock(&self.shared.ledger))
    }
}

struct Writer {
    role: Role,
    rng: Rng,
    shared: Arc<Shared>,
    connections: BTreeMap<SocketAddr, Connection>,
    /// The keys and owners of the operations that this writer has acquired.
    pending: Vec<(u64, u64)>,
}

struct Connection {
    client: Client,
    /// The `MOVED` and `READONLY` replies since the last reply that was not an error.
    wrong_node_replies: u32,
}

impl Connection {
    fn call(&mut self, key: u64, owner: u64, action: Action) -> Call {
        let call = Call::make(&mut self.client, key, owner, action);
        if call.was_refused_with("MOVED ") || call.was_refused_with("READONLY ") {
            self.wrong_node_replies += 1;
        } else if matches!(call.outcome, Outcome::Acknowledged(_)) {
            self.wrong_node_replies = 0;
        }
        call
    }
}

impl Writer {
    fn run(mut self) {
        while self.shared.completions.is_running() {
            let is_served = self.begin().and_then(|()| self.complete()).is_some();
            sleep(if is_served { self.role.pause } else { RETRY_DELAY });
        }
    }

    /// Begins an operation, or repeats a BEGIN that has no reply. Returns `None` at the first failure.
    fn begin(&mut self) -> Option<()> {
        let node = self.rng.pick(&self.role.nodes);
        // A writer that waits for a connection must not hold an unanswered attempt.
        self.connect(node)?;
        let unanswered = lock(&self.shared.unanswered).pop();
        let (action, (key, owner)) = match unanswered {
            Some(attempt) => (Action::Retry, attempt),
            None => (Action::Begin, self.new_attempt()),
        };
        let call = self.call(node, key, owner, action)?;
        let is_answered = matches!(call.outcome, Outcome::Acknowledged(_));
        let is_lost = match call.outcome {
            // Real losses are rare, so a client also drops some replies.
            Outcome::Acknowledged(_) => self.rng.chance(5),
            // A refused first BEGIN has left no record.
            Outcome::Refused(_) => action == Action::Retry,
            Outcome::Unknown | Outcome::Broken(_) => true,
        };
        if is_lost && !self.role.only_writes {
            lock(&self.shared.unanswered).push((key, owner));
            return is_answered.then_some(());
        }
        is_answered.then_some(())?;
        self.shared.newest_key.fetch_max(key, Relaxed);
        if call.has_acquired() {
            self.pending.push((key, owner));
            if self.role.inspects && !self.succeeds(key, owner, Action::Inspect) {
                return None;
            }
        }
        Some(())
    }

    /// Completes random operations until few enough are pending. Returns `None` at the first failure.
    fn complete(&mut self) -> Option<()> {
        while self.pending.len() > self.role.pending_max {
            let index = self.rng.index(self.pending.len());
            let (key, owner) = self.pending[index];
            self.succeeds(key, owner, Action::Complete(RESULT_BYTES))
                .then_some(())?;
            self.pending.swap_remove(index);
            self.shared.completions.add_one();
            if self.role.inspects && is_kept(key) && !self.succeeds(key, owner, Action::Inspect) {
                return None;
            }
        }
        Some(())
    }

    /// Returns a key and a new owner.
    fn new_attempt(&mut self) -> (u64, u64) {
        let newest = self.shared.newest_key.load(Relaxed);
        let key = if self.role.only_writes {
            newest + 3
        } else if self.rng.chance(self.role.old_keys_percent) {
            self.rng.below(newest + 1)
        } else {
            (newest + 3).saturating_sub(self.rng.between(1, 4))
        };
        (key, self.shared.attempts.fetch_add(1, Relaxed))
    }

    fn succeeds(&mut self, key: u64, owner: u64, action: Action) -> bool {
        let node = self.rng.pick(&self.role.nodes);
        self.call(node, key, owner, action)
            .is_some_and(|call| matches!(call.outcome, Outcome::Acknowledged(_)))
    }

    /// Follows a few redirects, and returns the last call. Returns `None` if the first node takes no connection.
    fn call(&mut self, mut node: SocketAddr, key: u64, owner: u64, action: Action) -> Option<Call> {
        let mut last = None;
        for _ in 0..=REDIRECTS_MAX {
            let Some(connection) = self.connect(node) else {
                break;
            };
            let mut call = connection.call(key, owner, action);
            // The time is taken under the lock, so that the calls stay in the order of their ends.
            let mut ledger = lock(&self.shared.ledger);
            call.ended = Instant::now();
            ledger.calls.push(call.clone());
            drop(ledger);
            let next = match &last.insert(call).outcome {
                Outcome::Acknowledged(_) => None,
                Outcome::Refused(error) => redirect(error),
                Outcome::Unknown | Outcome::Broken(_) => {
                    self.connections.remove(&node);
                    None
                }
            };
            let Some(next) = next else { break };
            assert_ne!(next, node, "{last:?}");
            node = next;
        }
        last
    }

    fn connect(&mut self, node: SocketAddr) -> Option<&mut Connection> {
        self.connections
            .retain(|_, connection| connection.wrong_node_replies < WRONG_NODE_REPLIES_MAX);
        if !self.connections.contains_key(&node) {
            let connection = Connection {
                client: self.role.options.connect(node).ok()?,
                wrong_node_replies: 0,
            };
            self.connections.insert(node, connection);
        }
        self.connections.get_mut(&node)
    }
}
