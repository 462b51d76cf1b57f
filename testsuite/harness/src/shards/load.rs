//! Clients that compete for keys on all shards, and remember every reply.
//!
//! Each command goes to a random node first, so a second owner of a slot would get its share. Workers keep some
//! operations pending for a while, and ask again for old keys.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;

use super::Shards;
use super::router::{Router, redirect};
use crate::cluster::{Action, Call, History, Outcome};
use crate::nodes::text;
use crate::process::ClientError;
use crate::rng::Rng;
use crate::wait::wait_until;

const WORKERS: u64 = 4;
/// The pause after an operation. It leaves CPU for the nodes and for other tests.
const PAUSE: Duration = Duration::from_millis(4);
/// The operations that one worker keeps pending.
const PENDING_MAX: usize = 16;

#[derive(Default)]
struct Shared {
    history: Mutex<History>,
    newest_key: AtomicU64,
    attempts: AtomicU64,
    completions: AtomicU64,
    is_stopped: AtomicBool,
}

/// The running workers.
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the workers, and waits for their first completions.
    #[track_caller]
    pub fn start(shards: &Shards) -> Load {
        let (shared, rng) = (
            Arc::<Shared>::default(),
            Rng::new(shards[0].nodes()[0].dir.seed()),
        );
        let spawn = |index| {
            let (router, rng, shared) = (shards.router(), rng.part(index), Arc::clone(&shared));
            std::thread::spawn(move || Worker { router, rng, shared }.run())
        };
        let threads = (0..WORKERS).map(spawn).collect();
        let load = Load { shared, threads };
        load.advance();
        load
    }

    /// Waits for 30 more completed operations.
    #[track_caller]
    pub fn advance(&self) {
        let target = self.shared.completions.load(Relaxed) + 30;
        wait_until("the workers complete more operations", || {
            self.shared.completions.load(Relaxed) >= target
        });
    }

    /// Stops the workers, and checks every reply against the other replies and the final records.
    #[track_caller]
    pub fn check(mut self, shards: &Shards) -> History {
        self.advance();
        self.shared.is_stopped.store(true, Relaxed);
        self.threads
            .drain(..)
            .for_each(|thread| thread.join().expect("no node redirects to itself"));
        let history =
            std::mem::take(&mut *self.shared.history.lock().unwrap_or_else(PoisonError::into_inner));
        let mut router = shards.router();
        history.check_with(|command| router.call(&Vec::from_iter(command.split(' ').map(str::as_bytes))));
        history
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
    }
}

struct Worker {
    router: Router,
    rng: Rng,
    shared: Arc<Shared>,
}

impl Worker {
    fn run(mut self) {
        let mut pending = Vec::new();
        while !self.shared.is_stopped.load(Relaxed) {
            let (newest, owner) = (
                self.shared.newest_key.load(Relaxed),
                self.shared.attempts.fetch_add(1, Relaxed),
            );
            let key = if self.rng.chance(30) {
                self.rng.below(newest + 1)
            } else {
                newest + self.rng.below(3)
            };
            self.shared.newest_key.fetch_max(key, Relaxed);
            let reply = self
                .call(key, owner, Action::Begin)
                .or_else(|| self.call(key, owner, Action::Retry));
            if reply.as_deref() == Some("[acquired]") {
                pending.push((key, owner));
            }
            if pending.len() > PENDING_MAX {
                let (key, owner) = pending.swap_remove(self.rng.index(pending.len()));
                match self.call(key, owner, Action::Complete) {
                    Some(_) => _ = self.shared.completions.fetch_add(1, Relaxed),
                    None => pending.push((key, owner)),
                }
            }
            sleep(PAUSE);
        }
    }

    /// Follows a few redirects. Returns `None` without an answer.
    fn call(&mut self, key: u64, owner: u64, action: Action) -> Option<String> {
        let (command, mut node) = (action.command(key, owner), self.rng.pick(&self.router.addresses));
        let args = Vec::from_iter(command.split(' ').map(str::as_bytes));
        for _ in 0..4 {
            let sent = Instant::now();
            let outcome = match self.router.send(node, &args)? {
                Ok(Value::Error(error)) => Outcome::Refused(error),
                Ok(reply) => Outcome::Acknowledged(reply),
                Err(ClientError::Closed | ClientError::Io(_)) => Outcome::Unknown,
                Err(error) => Outcome::Broken(error.to_string()),
            };
            let next = if let Outcome::Refused(error) = &outcome {
                redirect(error)
            } else {
                None
            };
            assert_ne!(next, Some(node), "{command}");
            let answer = if let Outcome::Acknowledged(reply) = &outcome {
                Some(text(reply))
            } else {
                None
            };
            let call = Call {
                node,
                key,
                owner,
                action,
                outcome,
                sent,
                ended: Instant::now(),
            };
            self.shared
                .history
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .calls
                .push(call);
            match next {
                Some(next) => node = next,
                None => return answer,
            }
        }
        None
    }
}
