//! The wal thread: writes and syncs the log, so that the core thread never blocks on the disk.
//!
//! ```text
//! core loop ── Job ──▶ wal thread ── WalEvent ──▶ core loop
//!   (two group buffers are swapped: one is being filled while the other is being written)
//! ```
//!
//! The thread syncs each group and each proof frame at once. Groups that are queued together share one sync.
//!
//! A failed write is retried every 50 ms while later jobs wait ([`WalEvent::WriteFailed`], then [`WalEvent::Resumed`]). A
//! full disk is retried without limit. Any other error becomes fatal after 10 s. A failed sync is fatal immediately.
//!
//! The engine's barrier decides when replies may be sent.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::storage::Storage;
use crate::writer::LogWriter;

mod messages;
mod worker;

pub use messages::{Job, WalEvent};
pub use worker::{RETRY_EVERY, RETRY_FOR_MAX, Worker};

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
        events: impl Fn(WalEvent) + Send + 'static,
        fatal: impl FnOnce(String) + Send + 'static,
    ) -> io::Result<WalThread> {
        let (jobs, receiver) = channel();
        let thread = std::thread::Builder::new().name("wal".into()).spawn(move || {
            let start = Instant::now();
            let worker = Worker::new(writer, move || start.elapsed());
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
    while !worker.is_closed() {
        if let Some(wait) = worker.retry_in() {
            // Later jobs keep their order by staying in the channel.
            std::thread::sleep(wait);
            worker.retry_if_due(events)?;
        } else if let Ok(job) = receiver.recv() {
            worker.handle(job, events)?;
        } else {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
