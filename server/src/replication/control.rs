//! Stores the role, the epoch and the boot mark.

use std::io;
use std::time::{Duration, Instant};

use idem_cluster::role::ControlChange;
use idem_protocol::clock::{BootId, BootMark};
use idem_protocol::control::Control;
use idem_wal::WriteError;
use idem_wal::control::ControlFile;
use idem_wal::storage::DiskStorage;

use crate::os::boot::boot_id;
use crate::os::clock::Clock;
use crate::os::exit::end_at_once;

/// Each attempt to store the boot mark can block the clients for two syncs.
const MARK_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The control file of the open log. The default has no file, and rejects every change.
#[derive(Debug, Default)]
pub struct ControlStore {
    file: Option<ControlFile<DiskStorage>>,
    boot: Option<BootId>,
    /// The value in the file, whose lock another thread can hold for a sync.
    boot_mark: Option<BootMark>,
    mark_failed_at: Option<Instant>,
}

impl ControlStore {
    pub(crate) fn new(file: ControlFile<DiskStorage>) -> ControlStore {
        ControlStore {
            boot: boot_id(),
            boot_mark: file.read().boot_mark,
            file: Some(file),
            mark_failed_at: None,
        }
    }

    /// Updates the file. This blocks all clients for two syncs, so only rare changes may use it.
    pub(crate) fn store(&self, change: &ControlChange) -> io::Result<()> {
        self.update(|control| change.apply(control))
    }

    /// Stores the mark of `clock` if the stored one is outdated, which is usually once after each boot.
    pub(crate) fn store_boot_mark(&mut self, clock: &Clock) {
        let Some(mark) = self.boot.map(|boot| clock.mark(boot)) else {
            return;
        };
        if !mark.outdates(self.boot_mark)
            || self
                .mark_failed_at
                .is_some_and(|at| at.elapsed() < MARK_RETRY_AFTER)
        {
            return;
        }
        match self.update(|control| control.boot_mark = Some(mark)) {
            Ok(()) => self.boot_mark = Some(mark),
            Err(error) => {
                self.mark_failed_at = Some(Instant::now());
                tracing::error!("cannot store the server's time in the control file: {error}; retrying");
            }
        }
    }

    fn update(&self, change: impl FnOnce(&mut Control)) -> io::Result<()> {
        let file = self
            .file
            .as_ref()
            .ok_or_else(|| io::Error::other("the log is not open"))?;
        file.try_update(change).map_err(|error| match error {
            WriteError::Retry(error) => error,
            WriteError::Fatal(error) => end_at_once(&error.to_string()),
        })
    }
}
