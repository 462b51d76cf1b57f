//! Clients that compete for the same keys and remember every reply.
//!
//! Each node has three writers that never move to another node. Some writers therefore stay connected to a replaced
//! primary, while others reach the new one as soon as it accepts commands.
//!
//! One of the three only writes new keys. A read blocks on a primary that is cut off, so the other two would rarely test
//! whether that primary still acknowledges writes.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;

use super::deployment::Cluster;
use super::history::{Action, Call, History, Outcome};
use crate::nodes::{Node, text};
use crate::process::{Client, ClientError, IdemdOptions};
use crate::rng::Rng;
use crate::wait::wait_until;

/// The pauses after an operation and after a failure. They leave CPU for the nodes and for other tests.
const PAUSE: Duration = Duration::from_millis(15);
const RETRY_DELAY: Duration = Duration::from_millis(40);

/// The running writers of one cluster.
pub struct Writers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    history: Mutex<History>,
    /// The highest key that is known to exist. Writers choose keys on both sides of it.
    newest_key: AtomicU64,
    attempts: AtomicU64,
    /// The keys and owners of the attempts that have no reply to BEGIN. The writer of any node repeats them.
    unanswered: Mutex<Vec<(u64, u64)>>,
    completions: AtomicU64,
    is_stopped: AtomicBool,
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unanswered(&self) -> MutexGuard<'_, Vec<(u64, u64)>> {
        self.unanswered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writers {
    /// Starts the writers and waits for their first completions.
    #[track_caller]
    pub fn start(cluster: &Cluster) -> Writers {
        let (shared, rng) = (Arc::<Shared>::default(), Rng::new(cluster[0].dir.seed()));
        let spawn = |(index, node): (u64, &Node)| {
            let writer = Writer {
                node: node.address,
                options: node.options.clone(),
                rng: rng.part(index),
                only_writes: index < 3,
                shared: Arc::clone(&shared),
            };
            std::thread::spawn(move || writer.run())
        };
        let threads = (0..9).zip(cluster.nodes.iter().cycle()).map(spawn).collect();
        let writers = Writers { shared, threads };
        writers.advance();
        writers
    }

    /// Waits for 15 more completed operations. That is more than the writers can have in flight.
    #[track_caller]
    pub fn advance(&self) {
        let target = self.shared.completions.load(Relaxed) + 15;
        wait_until("the writers complete more operations", || {
            self.shared.completions.load(Relaxed) >= target
        });
    }

    /// The calls that have ended since `time`.
    pub fn since(&self, time: Instant) -> History {
        let calls = self
            .shared
            .history()
            .calls
            .iter()
            .filter(|call| call.ended >= time)
            .cloned()
            .collect();
        History { calls }
    }

    /// Waits for the calls in flight and returns all calls.
    pub fn stop(mut self) -> History {
        self.shared.is_stopped.store(true, Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("a writer records its errors");
        }
        std::mem::take(&mut self.shared.history())
    }

    /// Ends a test: waits until the cluster is whole, checks every reply against the primary, and compares the nodes.
    #[track_caller]
    pub fn finish(self, cluster: &Cluster) {
        cluster.settle();
        self.advance();
        self.stop().check(&cluster[cluster.primary()]);
        cluster.stop_and_compare();
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
    }
}

struct Writer {
    node: SocketAddr,
    options: IdemdOptions,
    rng: Rng,
    only_writes: bool,
    shared: Arc<Shared>,
}

impl Writer {
    fn run(mut self) {
        let mut connection = None;
        while !self.shared.is_stopped.load(Relaxed) {
            connection = connection.or_else(|| self.options.connect(self.node).ok());
            let is_served = self.attempt(&mut connection).is_some();
            sleep(if is_served { PAUSE } else { RETRY_DELAY });
        }
    }

    /// Runs one operation, or continues one whose BEGIN has no reply. Returns `None` at the first failure.
    fn attempt(&mut self, connection: &mut Option<Client>) -> Option<()> {
        connection.as_ref()?;
        let unanswered = self.shared.unanswered().pop();
        let (action, (key, owner)) = match unanswered {
            Some(attempt) => (Action::Retry, attempt),
            None => (Action::Begin, self.new_attempt()),
        };
        let reply = self.call(connection, key, owner, action);
        // Real losses are rare, so a client also drops some replies. A refused first BEGIN has left no record.
        let is_lost = match reply {
            Some(_) => self.rng.chance(5),
            None => connection.is_none() || action == Action::Retry,
        };
        if is_lost && !self.only_writes {
            self.shared.unanswered().push((key, owner));
            return reply.map(drop);
        }
        let reply = reply?;
        self.shared.newest_key.fetch_max(key, Relaxed);
        if text(&reply) == "[acquired]" {
            if !self.only_writes {
                self.call(connection, key, owner, Action::Inspect)?;
            }
            self.call(connection, key, owner, Action::Complete)?;
            self.shared.completions.fetch_add(1, Relaxed);
        }
        Some(())
    }

    /// Returns a key and a new owner.
    fn new_attempt(&mut self) -> (u64, u64) {
        let distance = if self.only_writes {
            0
        } else {
            self.rng.between(1, 4)
        };
        let key = (self.shared.newest_key.load(Relaxed) + 3).saturating_sub(distance);
        (key, self.shared.attempts.fetch_add(1, Relaxed))
    }

    fn call(&self, connection: &mut Option<Client>, key: u64, owner: u64, action: Action) -> Option<Value> {
        let (client, sent) = (connection.as_mut()?, Instant::now());
        let command = action.command(key, owner) + "\r\n";
        let (outcome, reply) = match client
            .send_raw(command.as_bytes())
            .and_then(|()| client.receive())
        {
            Ok(Value::Error(error)) => (Outcome::Refused(error), None),
            Ok(reply) => (Outcome::Acknowledged(reply.clone()), Some(reply)),
            Err(ClientError::Closed | ClientError::Io(_)) => (Outcome::Unknown, None),
            Err(error) => (Outcome::Broken(error.to_string()), None),
        };
        if matches!(outcome, Outcome::Unknown | Outcome::Broken(_)) {
            *connection = None;
        }
        let mut history = self.shared.history();
        history.calls.push(Call {
            node: self.node,
            key,
            owner,
            action,
            outcome,
            sent,
            ended: Instant::now(),
        });
        reply
    }
}
