//! The thread that writes result files.

use std::io;
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use idem_protocol::results::Spill;
use idem_wal::WriteError;
use idem_wal::results::ResultWriter;
use idem_wal::storage::DiskStorage;

use crate::os::exit::end_at_once;

/// A finished step, and the reason if its items were not written.
#[derive(Debug)]
pub(crate) struct SpillReport {
    pub(crate) spill: Spill,
    pub(crate) failure: Option<io::Error>,
}

pub(crate) struct SpillThread {
    spills: Sender<Spill>,
    thread: JoinHandle<()>,
}

impl SpillThread {
    /// Starts the thread, which calls `report` after each step. A failed sync ends the process.
    pub(crate) fn spawn(
        mut writer: ResultWriter<DiskStorage>,
        report: impl Fn(SpillReport) + Send + 'static,
    ) -> io::Result<SpillThread> {
        let (spills, received) = channel();
        let body = move || {
            for spill in received {
                let failure = writer.perform(&spill).err().map(|error| match error {
                    WriteError::Retry(error) => error,
                    WriteError::Fatal(error) => end_at_once(&error.to_string()),
                });
                report(SpillReport { spill, failure });
            }
        };
        let thread = std::thread::Builder::new()
            .name("idem-spill".to_owned())
            .spawn(body)?;
        Ok(SpillThread { spills, thread })
    }

    pub(crate) fn send(&self, spill: Spill) {
        self.spills.send(spill).expect("the thread runs until `join`");
    }

    /// Waits for the running step. Open files stay unsynced, because no snapshot lists them.
    pub(crate) fn join(self) {
        drop(self.spills);
        // The panic hook has already ended the process after any panic.
        let _ = self.thread.join();
    }
}
