//! A file that is written under a temporary name.

use crate::fault::read_up_to;
use idem_wal::storage::durable::{sync_directory, sync_file, write_all_at};
use idem_wal::storage::{Dir, Storage, StorageFile};
use idem_wal::{FatalError, WriteError};
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// A larger backlog of dirty pages would delay the syncs of the log.
const SYNC_BYTES: u64 = 4 << 20;

pub(crate) struct Output<S: Storage> {
    storage: S,
    dir: Dir,
    name: String,
    pub(crate) file: Arc<S::File>,
    pub(crate) bytes: u64,
    synced_bytes: u64,
    evicted_bytes: u64,
}

/// Adds the path to an error, and keeps its kind.
pub(crate) fn retry(dir: Dir, name: &str, error: &io::Error) -> WriteError {
    WriteError::Retry(io::Error::new(
        error.kind(),
        format!("{}: {error}", dir.join(name)),
    ))
}

pub(crate) fn is_temporary(name: &str) -> bool {
    name.ends_with(".tmp")
}

impl<S: Storage> Output<S> {
    pub(crate) fn create(storage: &S, dir: Dir, name: String) -> Result<Self, WriteError> {
        let mut file = storage.create(dir, &name);
        if file
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::NotFound)
        {
            storage.create_dir(dir).map_err(|error| retry(dir, "", &error))?;
            sync_directory(storage, Dir::Root)?;
            file = storage.create(dir, &name);
        }
        let file = Arc::new(file.map_err(|error| retry(dir, &name, &error))?);
        Ok(Output {
            storage: storage.clone(),
            dir,
            name,
            file,
            bytes: 0,
            synced_bytes: 0,
            evicted_bytes: 0,
        })
    }

    /// After `Retry`, the caller can repeat the call.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), WriteError> {
        write_all_at(&*self.file, self.bytes, bytes).map_err(|error| self.retry(&error))?;
        self.bytes += bytes.len() as u64;
        Ok(self.sync_above(SYNC_BYTES)?)
    }

    /// Drops the synced bytes from the page cache.
    pub(crate) fn evict(&mut self) {
        if self.evicted_bytes < self.synced_bytes {
            self.evicted_bytes = self.synced_bytes;
            self.file.evict(self.synced_bytes);
        }
    }

    fn sync_above(&mut self, dirty_bytes: u64) -> Result<(), FatalError> {
        if self.bytes - self.synced_bytes > dirty_bytes {
            sync_file(&self.storage, &self.file, self.dir, &self.name)?;
            self.synced_bytes = self.bytes;
        }
        Ok(())
    }

    /// Syncs and renames the file, unless an earlier call has. Does not sync the directory.
    pub(crate) fn publish(&mut self, name: String) -> Result<(), WriteError> {
        if self.name != name {
            match self.rename(&name) {
                Err(WriteError::Retry(error)) if error.kind() == ErrorKind::NotFound => {
                    *self = self.copy()?;
                    self.rename(&name)?;
                }
                other => other?,
            }
            assert_eq!(
                self.synced_bytes, self.bytes,
                "a file is synced before it gets its name"
            );
            self.name = name;
        }
        Ok(())
    }

    fn rename(&mut self, name: &str) -> Result<(), WriteError> {
        self.sync_above(0)?;
        let renamed = match self
            .storage
            .is_still_linked(self.dir, &self.name, &self.file, self.bytes)
        {
            Ok(true) => self.storage.rename(self.dir, &self.name, name),
            Ok(false) => Err(ErrorKind::NotFound.into()),
            Err(error) => Err(error),
        };
        renamed.map_err(|error| self.retry(&error))
    }

    /// Saves a file that an operator has unlinked. The copy has another name, so a partial one is never published.
    fn copy(&self) -> Result<Self, WriteError> {
        let mut copy = Output::create(&self.storage, self.dir, format!("{}.tmp", self.name))?;
        while copy.bytes < self.bytes {
            match read_up_to(&*self.file, copy.bytes, SYNC_BYTES.min(self.bytes)) {
                Ok(bytes) if !bytes.is_empty() => copy.append(&bytes)?,
                other => {
                    let what = format!("{} is lost; a restart writes it again", self.dir.join(&self.name));
                    let cause = other.err().unwrap_or(ErrorKind::UnexpectedEof.into());
                    return Err(FatalError::new(what, cause).into());
                }
            }
        }
        // The operator may have replaced the directory.
        sync_directory(&self.storage, Dir::Root)?;
        Ok(copy)
    }

    fn retry(&self, error: &io::Error) -> WriteError {
        retry(self.dir, &self.name, error)
    }
}

impl<S: Storage> Drop for Output<S> {
    /// Frees the space of an unpublished file. If that fails, the next start removes it.
    fn drop(&mut self) {
        // The name can already belong to a newer writer.
        let is_ours = || self.storage.is_still_linked(self.dir, &self.name, &self.file, 0);
        if is_temporary(&self.name) && is_ours().unwrap_or(false) {
            let _ = self.storage.remove(self.dir, &self.name);
        }
    }
}
