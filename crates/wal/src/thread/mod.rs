//! The wal thread: writes and syncs the log, so that the core thread never blocks on the disk.
//!
//! ```text
//! core loop ── Job ──▶ wal thread ── WalEvent ──▶ core loop
//!   (two group buffers are swapped: one is being filled while the other is being written)
//! ```
//!
//! The [`Policy`] determines when groups are synced. A proof frame is synced immediately under every policy.
//!
//! A failed write is retried every 50 ms while later jobs wait ([`WalEvent::WriteFailed`], then [`WalEvent::Resumed`]). A
//! full disk is retried without limit. Any other error becomes fatal after 10 s. A failed sync is fatal immediately.
//!
//! The engine's barrier decides when replies may be sent.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::storage::Storage;
use crate::writer::LogWriter;

mod messages;
mod worker;

pub use messages::{Job, Policy, WalEvent};
pub use worker::{RETRY_EVERY, RETRY_FOR_MAX, SYNC_INTERVAL, Worker};

/// A running wal thread.
#[derive(Debug)]
pub struct WalThread {
    jobs: Sender<Job>,
    thread: JoinHandle<()>,
}

impl WalThread {
    /// Starts the thread. Both callbacks run on it. `fatal` is called if the process must exit, and no event follows.
    pub fn spawn<S: Storage>(
        writer: LogWriter<S>,
        policy: Policy,
        events: impl Fn(WalEvent) + Send + 'static,
        fatal: impl FnOnce(String) + Send + 'static,
    ) -> io::Result<WalThread> {
        let (jobs, receiver) = channel();
        let thread = std::thread::Builder::new().name("wal".into()).spawn(move || {
            let start = Instant::now();
            let worker = Worker::new(writer, policy, move || start.elapsed());
            if let Err(reason) = run(worker, &receiver, &events) {
                fatal(reason);
            }
        })?;
        Ok(WalThread { jobs, thread })
    }

    /// Queues a job. Does nothing if the thread has exited.
    pub fn send(&self, job: Job) {
        let _ = self.jobs.send(job);
    }

    /// Waits until all queued jobs are done and the thread has exited.
    pub fn join(self) {
        drop(self.jobs);
        // The panic hook has already reported any panic.
        let _ = self.thread.join();
    }
}

fn run<S: Storage, C: Fn() -> Duration>(
    mut worker: Worker<S, C>,
    receiver: &Receiver<Job>,
    events: &dyn Fn(WalEvent),
) -> Result<(), String> {
    loop {
        let wait = worker.wait();
        if worker.is_failing() {
            // Later jobs keep their order by staying in the channel.
            std::thread::sleep(wait.unwrap_or(RETRY_EVERY));
        } else {
            let job = match wait {
                Some(wait) => receiver.recv_timeout(wait),
                None => receiver.recv().map_err(|_| RecvTimeoutError::Disconnected),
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
