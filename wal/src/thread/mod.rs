//! The wal thread: one blocking thread that writes and syncs, so that the thread that decides never waits for a disk.
//!
//! ```text
//! core loop ── Job ──▶ wal thread ── WalEvent ──▶ core loop
//!   (two group buffers are swapped: one is being filled while the other is being written)
//! ```
//!
//! The policy says when to sync: `always` before a group's [`WalEvent::Progress`], `everysec` 500 ms after the first write that
//! is not synced, `no` only when told. A seal is synced at once in all of them.
//!
//! When a write fails, nothing is lost: the same group is written again every 50 ms while later jobs wait in the channel
//! ([`WalEvent::Stalled`], then [`WalEvent::Resumed`]); after 10 s the process has to end. When a sync fails it has to end at
//! once: `fatal` is called, and no event comes after it.
//!
//! Deliberately absent: what the policy means for replies (the barrier's), and retries of syncs (nobody may).

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::storage::Storage;
use crate::writer::LogWriter;

mod messages;
mod worker;

pub use messages::{Job, Policy, WalEvent};
pub use worker::{STALL_MAX, STALL_STEP, SYNC_INTERVAL, Worker};

/// A running wal thread.
#[derive(Debug)]
pub struct WalThread {
    jobs: Sender<Job>,
    thread: JoinHandle<()>,
}

impl WalThread {
    /// Starts the thread. `events` is called on it for every report; `fatal` once, with the reason, when the process must
    /// end, and nothing is called after it.
    pub fn spawn<S: Storage>(
        writer: LogWriter<S>,
        policy: Policy,
        events: impl Fn(WalEvent) + Send + 'static,
        fatal: impl FnOnce(String) + Send + 'static,
    ) -> io::Result<WalThread> {
        let (jobs, inbox) = channel();
        let thread = std::thread::Builder::new().name("wal".into()).spawn(move || {
            let start = Instant::now();
            let worker = Worker::new(writer, policy, move || start.elapsed());
            if let Err(reason) = run(worker, &inbox, &events) {
                fatal(reason);
            }
        })?;
        Ok(WalThread { jobs, thread })
    }

    /// Hands over a job. Without effect once the thread has ended, which it has reported.
    pub fn send(&self, job: Job) {
        let _ = self.jobs.send(job);
    }

    /// Waits until the jobs that were sent are done and the thread has ended.
    pub fn join(self) {
        drop(self.jobs);
        // A panic of the thread has been printed; there is nothing to add here.
        let _ = self.thread.join();
    }
}

fn run<S: Storage, C: Fn() -> Duration>(
    mut worker: Worker<S, C>,
    inbox: &Receiver<Job>,
    events: &dyn Fn(WalEvent),
) -> Result<(), String> {
    loop {
        let wait = worker.wait();
        if worker.is_stalled() {
            // Later jobs keep their order by staying in the channel.
            std::thread::sleep(wait.unwrap_or(STALL_STEP));
        } else {
            let job = match wait {
                Some(wait) => inbox.recv_timeout(wait),
                None => inbox.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            match job {
                Ok(job) => worker.handle(job, events)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
        }
        worker.tick(events)?;
        if worker.is_closed() {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests;
