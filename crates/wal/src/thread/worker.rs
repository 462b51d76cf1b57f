//! The logic of the wal thread. The clock is a parameter, so tests control the retries.

use std::io;
use std::time::Duration;

use super::messages::{Job, WalEvent};
use crate::batch::Group;
use crate::error::{WriteError, is_no_space};
use crate::storage::Storage;
use crate::writer::LogWriter;

/// The interval between retries of a failed write.
pub const RETRY_EVERY: Duration = Duration::from_millis(50);
/// A write that keeps failing for this long is fatal, unless the cause is a full disk.
pub const RETRY_FOR_MAX: Duration = Duration::from_secs(10);

/// The state of the wal thread. `clock` returns monotonic time.
pub struct Worker<S: Storage, C> {
    writer: LogWriter<S>,
    clock: C,
    /// The job whose write failed.
    failed: Option<FailedJob>,
    closed: bool,
}

struct FailedJob {
    job: Job,
    /// The start of the [`RETRY_FOR_MAX`] period.
    since: Duration,
    retry_at: Duration,
}

impl<S: Storage, C: Fn() -> Duration> Worker<S, C> {
    /// Creates an idle worker.
    pub fn new(writer: LogWriter<S>, clock: C) -> Self {
        Worker {
            writer,
            clock,
            failed: None,
            closed: false,
        }
    }

    /// The time until the retry of a failed write, if there is one. [`Worker::handle`] must not be called meanwhile.
    pub fn retry_in(&self) -> Option<Duration> {
        let failed = self.failed.as_ref()?;
        Some(failed.retry_at.saturating_sub((self.clock)()))
    }

    /// Whether [`Job::ShutDown`] has run.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Runs a job. An error means that the process must exit.
    pub fn handle(&mut self, job: Job, events: &dyn Fn(WalEvent)) -> Result<(), String> {
        assert!(
            self.failed.is_none(),
            "jobs are done in order, the failed one first"
        );
        assert!(!self.closed, "nothing follows the last job");
        self.attempt(job, None, events)
    }

    /// Retries a failed write, once its pause has passed.
    pub fn retry_if_due(&mut self, events: &dyn Fn(WalEvent)) -> Result<(), String> {
        let now = (self.clock)();
        match self.failed.take_if(|failed| failed.retry_at <= now) {
            Some(failed) => self.attempt(failed.job, Some(failed.since), events),
            None => Ok(()),
        }
    }

    /// Attempts a job. `since` is set on a retry.
    fn attempt(
        &mut self,
        mut job: Job,
        since: Option<Duration>,
        events: &dyn Fn(WalEvent),
    ) -> Result<(), String> {
        let done = match &mut job {
            Job::Group(group) => self.writer.write(group),
            Job::WriteProof => self.write_proof(),
            Job::ShutDown => {
                self.closed = true;
                match self.writer.shut_down() {
                    // A shutdown reports the error instead of retrying.
                    Err(WriteError::Retry(error)) => {
                        events(WalEvent::Closed(Err(error.to_string())));
                        return Ok(());
                    }
                    other => other,
                }
            }
        };
        match done {
            Ok(()) => {}
            Err(WriteError::Fatal(fatal)) => return Err(fatal.to_string()),
            Err(WriteError::Retry(error)) => return self.retry_later(job, since, &error, events),
        }
        if since.is_some() {
            events(WalEvent::Resumed);
        }
        match job {
            Job::Group(group) => self.written(group, events),
            Job::WriteProof => {
                events(WalEvent::ProofWritten {
                    synced: self.writer.synced(),
                });
                Ok(())
            }
            Job::ShutDown => {
                events(WalEvent::Closed(Ok(())));
                Ok(())
            }
        }
    }

    /// The last group is synced already, so the proof frame's synced mark covers it.
    fn write_proof(&mut self) -> Result<(), WriteError> {
        self.writer.write_proof()?;
        self.writer.sync()?;
        Ok(())
    }

    fn written(&mut self, group: Group, events: &dyn Fn(WalEvent)) -> Result<(), String> {
        let sync_usec = if group.followed {
            // The next group is already queued. Its sync covers this one, and replies wait for it.
            None
        } else {
            if group.has_reader {
                self.report(None, events);
            }
            Some(self.timed_sync()?)
        };
        events(WalEvent::Progress {
            written: self.writer.written(),
            synced: self.writer.synced(),
            records: group.count,
            buffer: Some(group.bytes),
            sync_usec,
        });
        Ok(())
    }

    /// Reports the positions without finishing a group.
    fn report(&self, sync_usec: Option<u64>, events: &dyn Fn(WalEvent)) {
        let (written, synced) = (self.writer.written(), self.writer.synced());
        events(WalEvent::Progress {
            written,
            synced,
            buffer: None,
            sync_usec,
            records: 0,
        });
    }

    fn timed_sync(&mut self) -> Result<u64, String> {
        let began = (self.clock)();
        self.writer.sync().map_err(|fatal| fatal.to_string())?;
        let took = (self.clock)().saturating_sub(began);
        Ok(u64::try_from(took.as_micros()).unwrap_or(u64::MAX))
    }

    fn retry_later(
        &mut self,
        job: Job,
        since: Option<Duration>,
        reason: &io::Error,
        events: &dyn Fn(WalEvent),
    ) -> Result<(), String> {
        let now = (self.clock)();
        // A full disk never ends the process. Copy-on-write file systems need free space even to overwrite.
        let first = since.filter(|_| !is_no_space(reason)).unwrap_or(now);
        if now.saturating_sub(first) >= RETRY_FOR_MAX {
            let seconds = RETRY_FOR_MAX.as_secs();
            return Err(format!(
                "the log could not be written for {seconds} seconds: {reason}"
            ));
        }
        if since.is_none() {
            // Earlier groups may have deferred their sync to this one.
            if self.writer.synced() < self.writer.written() {
                let sync_usec = self.timed_sync()?;
                self.report(Some(sync_usec), events);
            }
            events(WalEvent::WriteFailed {
                reason: reason.to_string(),
            });
        }
        self.failed = Some(FailedJob {
            job,
            since: first,
            retry_at: now + RETRY_EVERY,
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests;
