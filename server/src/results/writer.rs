//! The thread that writes the result files and their index.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use idem_results::{Reader, Results};
use idem_store::{Job, Report, disk};
use idem_wal::storage::DiskStorage;

use crate::os::exit::end_at_once;

/// The interval at which an idle thread looks for old indexes that nothing uses.
const FREE_EVERY: Duration = Duration::from_millis(100);

/// The index at one moment.
pub(crate) type Index = Arc<Reader<DiskStorage>>;

pub(crate) struct ResultThread {
    jobs: Sender<Job>,
    thread: JoinHandle<()>,
}

impl ResultThread {
    /// Starts the thread, which calls `report` after each job. A failed sync ends the process.
    pub(crate) fn spawn(
        mut results: Results<DiskStorage>,
        report: impl Fn(Report, Index) + Send + 'static,
    ) -> io::Result<ResultThread> {
        let (jobs, received) = channel();
        let body = move || {
            // The last owner of a merged index frees its memory and its disk space. That must not be the command thread.
            let mut old: Vec<Index> = Vec::new();
            loop {
                old.retain(|index| Arc::strong_count(index) > 1);
                let job = match received.recv_timeout(if old.is_empty() { Duration::MAX } else { FREE_EVERY })
                {
                    Ok(job) => job,
                    Err(RecvTimeoutError::Timeout) => continue,
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                let before = results.reader();
                let done =
                    disk::perform(&mut results, job).unwrap_or_else(|error| end_at_once(&error.to_string()));
                old.extend(Some(before).filter(|before| !Arc::ptr_eq(before, &results.reader())));
                report(done, results.reader());
            }
        };
        let thread = std::thread::Builder::new()
            .name("idem-results".to_owned())
            .spawn(body)?;
        Ok(ResultThread { jobs, thread })
    }

    pub(crate) fn send(&self, job: Job) {
        self.jobs.send(job).expect("the thread runs until `join`");
    }

    /// Waits for the running job. The next start writes the files of the open span again.
    pub(crate) fn join(self) {
        drop(self.jobs);
        // The panic hook has already ended the process after any panic.
        let _ = self.thread.join();
    }
}
