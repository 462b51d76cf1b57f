//! Stores the role and the epoch.

use std::io;

use idem_cluster::role::ControlChange;
use idem_wal::WriteError;
use idem_wal::control::ControlFile;
use idem_wal::storage::DiskStorage;

use crate::os::exit::end_at_once;

/// The control file of the open log. The default has no file, and rejects every change.
#[derive(Debug, Default)]
pub struct ControlStore(Option<ControlFile<DiskStorage>>);

impl ControlStore {
    pub(crate) fn new(file: ControlFile<DiskStorage>) -> ControlStore {
        ControlStore(Some(file))
    }

    /// Updates the file. This blocks all clients for two syncs, so only rare changes may use it.
    pub(crate) fn store(&self, change: &ControlChange) -> io::Result<()> {
        let file = self
            .0
            .as_ref()
            .ok_or_else(|| io::Error::other("the log is not open"))?;
        file.try_update(|control| change.apply(control))
            .map_err(|error| match error {
                WriteError::Retry(error) => error,
                WriteError::Fatal(error) => end_at_once(&error.to_string()),
            })
    }
}
