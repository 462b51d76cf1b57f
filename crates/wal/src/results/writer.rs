//! Appends to result files and closes them.

use std::collections::BTreeMap;
use std::io;

use idem_protocol::results::{Append, FileId, Spill};

use crate::error::{FatalError, WriteError};
use crate::storage::durable::{sync_directory, sync_file, widen, write_all_at};
use crate::storage::{Dir, Storage, StorageFile};

/// A file is synced at this interval. One large sync at its end would delay the syncs of the log.
const SYNC_EVERY_BYTES: u64 = 4 << 20;

/// With more open files, the writer syncs one and reopens it when it is needed again.
const DESCRIPTORS_MAX: usize = 8;

/// Performs the steps of spilling, one at a time.
pub struct ResultWriter<S: Storage> {
    storage: S,
    /// Every file with unsynced bytes is among these. Linux may not report a failed writeback to a later descriptor.
    open: BTreeMap<FileId, OpenFile<S::File>>,
    has_unsynced_names: bool,
}

struct OpenFile<F> {
    file: F,
    unsynced_bytes: u64,
}

impl<S: Storage> ResultWriter<S> {
    /// A writer without open files. The first write creates `results/`.
    pub fn new(storage: S) -> Self {
        ResultWriter {
            storage,
            open: BTreeMap::new(),
            has_unsynced_names: false,
        }
    }

    /// Writes the items, then makes the closed files and their names durable.
    ///
    /// # Errors
    /// After [`WriteError::Retry`], no item of this step counts. The writer has then closed *all* files, with the items of
    /// the earlier steps.
    pub fn perform(&mut self, spill: &Spill) -> Result<(), WriteError> {
        let appended = spill.appends.iter().try_for_each(|append| self.append(append));
        match appended {
            Ok(()) if spill.closes.is_empty() => {}
            Ok(()) => self.close(&spill.closes)?,
            Err(WriteError::Retry(_)) => {
                for append in &spill.appends {
                    // This only frees space. Nothing refers to these bytes.
                    if let Some(open) = self.open.get(&append.file) {
                        let _ = open.file.set_len(append.offset.into());
                    }
                }
                self.close(&self.open.keys().copied().collect::<Vec<_>>())?;
            }
            Err(WriteError::Fatal(_)) => {}
        }
        appended
    }

    fn append(&mut self, append: &Append) -> Result<(), WriteError> {
        let name = append.file.name();
        if !self.open.contains_key(&append.file) {
            if self.open.len() == DESCRIPTORS_MAX {
                let idle = self.open.iter().min_by_key(|(_, open)| open.unsynced_bytes);
                self.release(*idle.expect("the limit is above zero").0)?;
            }
            let file = self.open_file(&name, append.offset).map_err(WriteError::Retry)?;
            let unsynced_bytes = 0;
            self.open.insert(append.file, OpenFile { file, unsynced_bytes });
        }
        let open = self.open.get_mut(&append.file).expect("it was just opened");
        let (offset, bytes) = (u64::from(append.offset), widen(append.bytes.len()));
        write_all_at(&open.file, offset, &append.bytes).map_err(WriteError::Retry)?;
        // The records leave memory after this write, so a reader must find them under this name.
        let is_linked = self
            .storage
            .is_still_linked(Dir::Results, &name, &open.file, offset + bytes);
        if !is_linked.map_err(WriteError::Retry)? {
            return Err(WriteError::Retry(io::Error::other(format!(
                "results/{name} was moved or removed while the server was writing it"
            ))));
        }
        open.unsynced_bytes += bytes;
        if open.unsynced_bytes >= SYNC_EVERY_BYTES {
            sync_file(&self.storage, &open.file, Dir::Results, &name)?;
            open.unsynced_bytes = 0;
        }
        Ok(())
    }

    fn open_file(&mut self, name: &str, offset: u32) -> io::Result<S::File> {
        if offset > 0 {
            return self.storage.open_write(Dir::Results, name);
        }
        self.storage.create_dir(Dir::Results)?;
        let file = self.storage.create(Dir::Results, name)?;
        self.has_unsynced_names = true;
        Ok(file)
    }

    fn close(&mut self, files: &[FileId]) -> Result<(), FatalError> {
        files.iter().try_for_each(|id| self.release(*id))?;
        if std::mem::take(&mut self.has_unsynced_names) {
            // An operator may have removed the directory. Its files are then lost, but the log is intact.
            let _ = self.storage.create_dir(Dir::Results);
            sync_directory(&self.storage, Dir::Results)?;
            sync_directory(&self.storage, Dir::Root)?;
        }
        Ok(())
    }

    /// Syncs a file and closes its descriptor.
    fn release(&mut self, id: FileId) -> Result<(), FatalError> {
        match self.open.remove(&id) {
            Some(open) if open.unsynced_bytes > 0 => {
                sync_file(&self.storage, &open.file, Dir::Results, &id.name())
            }
            _ => Ok(()),
        }
    }
}
