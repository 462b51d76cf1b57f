//! The control file of an open log: cached in memory and updated in place.
//!
//! The writer (newest segment, clean mark), the housekeeping thread (newest snapshot) and the floor thread share one
//! [`ControlFile`]. An update becomes visible in memory only after it is durable.
//!
//! A full disk must not prevent a rotation or a start, so an update cannot write a new file and rename it. But a crash can
//! tear a write in place, and a directory without a valid control file is refused. The file therefore holds two copies in
//! preallocated slots, and an update writes one only while the other is valid on the disk. It writes and syncs the damaged
//! or older copy first, and then the other one. The lock is held meanwhile, because two updates could tear both copies.
//!
//! A copy that reads as valid need not be valid on the disk: after a kill or a failed sync, it can be whole in the page cache
//! alone. Unless its own last update has succeeded, a process therefore first rewrites both copies with their present
//! bytes, which cannot tear them, and syncs them. If one copy reads as damaged, that is not needed, because the other was
//! synced before the damaging write began.
//!
//! A crash thus leaves the old state or the new one. An update costs two syncs, and the first one of a process four.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use idem_protocol::control::{Control, ControlCopy, SLOT_BYTES};
use idem_protocol::wal::HeaderError;

use crate::error::WriteError;
use crate::storage::durable::{read_exact_or_end, replace_file, sync_file, widen, write_all_at};
use crate::storage::{Dir, Storage, StorageFile};

/// The name of the file in the data directory.
pub const CONTROL_NAME: &str = "control";
/// The name of the file while it is being created. A start removes it.
pub const CONTROL_TEMPORARY: &str = "control.tmp";
/// The length of the file: two slots.
pub const CONTROL_FILE_BYTES: u64 = 2 * SLOT_BYTES as u64;

/// Copies are written in whole pages, so that the kernel does not have to read a page first.
const PAGE_BYTES: usize = 4096;

/// The control file of an open log. Clones share the state.
#[derive(Clone, Debug)]
pub struct ControlFile<S> {
    storage: S,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    control: Control,
    /// True if this process has synced both copies and no write has failed since.
    synced: bool,
    /// Updates change only the memory until [`ControlFile::publish`].
    unpublished: bool,
}

/// Reads each copy separately, so that a read error in one slot does not hide the other.
pub fn read_copies(file: &impl StorageFile) -> [io::Result<Result<ControlCopy, HeaderError>>; 2] {
    let mut slot = vec![0; SLOT_BYTES];
    [0, SLOT_BYTES].map(|offset| {
        let length = read_exact_or_end(file, widen(offset), &mut slot)?;
        Ok(ControlCopy::decode(&slot[..length]))
    })
}

impl<S: Storage> ControlFile<S> {
    /// Starts from `control` without touching the disk. If the file does not exist, the first update creates it.
    pub fn adopt(storage: S, control: Control) -> ControlFile<S> {
        let state = Arc::new(Mutex::new(State {
            control,
            synced: false,
            unpublished: false,
        }));
        ControlFile { storage, state }
    }

    /// Writes `control` durably, and creates the file if it does not exist.
    pub fn create(storage: S, control: Control) -> Result<ControlFile<S>, WriteError> {
        let file = ControlFile::adopt(storage, control);
        file.try_update(|_| ())?;
        Ok(file)
    }

    /// Starts from `control` and keeps all updates in memory.
    pub(crate) fn unpublished(storage: S, control: Control) -> ControlFile<S> {
        let file = ControlFile::adopt(storage, control);
        file.lock().unpublished = true;
        file
    }

    /// Applies `change` and creates the file of a log from [`begin_copy`](crate::recovery::begin_copy).
    pub fn publish(&self, change: impl FnOnce(&mut Control)) -> Result<(), WriteError> {
        self.lock().unpublished = false;
        self.try_update(change)
    }

    /// Returns the state after the last successful update. Blocks while an update is running.
    pub fn read(&self) -> Control {
        self.lock().control.clone()
    }

    /// Applies `change` and syncs both copies.
    ///
    /// # Errors
    /// After [`WriteError::Retry`], memory holds the old state and the disk holds the old or the new state.
    pub fn try_update(&self, change: impl FnOnce(&mut Control)) -> Result<(), WriteError> {
        let mut state = self.lock();
        let mut next = ControlCopy::new(0, state.control.clone());
        change(&mut next.control);
        if next.encode().len() > SLOT_BYTES {
            return Err(WriteError::Retry(io::ErrorKind::FileTooLarge.into()));
        }
        if state.unpublished {
            state.control = next.control;
            return Ok(());
        }
        let synced = std::mem::take(&mut state.synced);
        match self.storage.open_write(Dir::Root, CONTROL_NAME) {
            Ok(file) => self.overwrite(&file, &mut next, synced)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let bytes = next.control.encode();
                replace_file(&self.storage, Dir::Root, CONTROL_NAME, CONTROL_TEMPORARY, &bytes)?;
            }
            Err(error) => return Err(WriteError::Retry(error)),
        }
        *state = State {
            control: next.control,
            synced: true,
            unpublished: false,
        };
        Ok(())
    }

    /// Gives `next` its sequence number and writes it over both copies.
    fn overwrite(&self, file: &S::File, next: &mut ControlCopy, synced: bool) -> Result<(), WriteError> {
        let copies = read_copies(file).map(|copy| copy.ok()?.ok());
        // `None` sorts first, so a damaged copy counts as the older one.
        let sequence = |slot: usize| copies[slot].as_ref().map(|copy| copy.sequence);
        let order = if sequence(1) < sequence(0) { [1, 0] } else { [0, 1] };

        if !synced && let [Some(first), Some(second)] = &copies {
            for slot in order {
                self.write_copy(file, slot, [first, second][slot], PAGE_BYTES)?;
            }
        }

        next.sequence = sequence(order[1]).unwrap_or(0).saturating_add(1);
        for slot in order {
            // A damaged slot is written whole: it may be truncated or contain an unreadable sector.
            let block_bytes = if copies[slot].is_some() {
                PAGE_BYTES
            } else {
                SLOT_BYTES
            };
            self.write_copy(file, slot, next, block_bytes)?;
        }
        Ok(())
    }

    /// Writes and syncs one copy, padded with zeros to a multiple of `block_bytes`.
    fn write_copy(
        &self,
        file: &S::File,
        slot: usize,
        copy: &ControlCopy,
        block_bytes: usize,
    ) -> Result<(), WriteError> {
        let mut bytes = copy.encode();
        bytes.resize(bytes.len().next_multiple_of(block_bytes), 0);
        assert!(bytes.len() <= SLOT_BYTES, "a copy must fit its slot");
        write_all_at(file, widen(slot * SLOT_BYTES), &bytes).map_err(WriteError::Retry)?;
        Ok(sync_file(&self.storage, file, Dir::Root, CONTROL_NAME)?)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The state is replaced whole after the write, so a panic cannot leave it half-updated.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
