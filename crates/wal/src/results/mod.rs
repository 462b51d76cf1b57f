//! Result files: writing, reading and removing them. The engine decides what they contain.
//!
//! # Invariants
//!
//! * A file is only appended to, and never changes after it is closed. Closing syncs the file and its directory.
//! * An unlisted file is never needed after a crash, because the log holds its records too.
//! * A file is removed only if the lists of all snapshots are readable and none contains it. The one exception is
//!   [`Task::DiscardResults`](crate::housekeeping::Task::DiscardResults) on a full disk.
//! * A failed read is an error. It never looks like a missing key.

pub mod marks;
mod writer;

use std::collections::BTreeSet;
use std::io;

use idem_protocol::Lsn;
use idem_protocol::results::{FileId, Item, ItemError, ListedFile, Reference};
use idem_protocol::wal::{RECORD_BYTES_MAX, RECORD_HEADER_BYTES, RawRecord, snapshot_name};
use rustix::io::Errno;

pub use self::writer::ResultWriter;
use crate::error::WriteError;
use crate::reader::{SnapshotProblem, Window, out_of_memory, snapshot};
use crate::storage::durable::{list_lsns, read_exact_or_end, sync_directory};
use crate::storage::{Dir, Storage, StorageFile};

/// An item that cannot be read or is damaged.
#[derive(Debug, thiserror::Error)]
#[error("results/{} offset {}: {problem}", reference.file, reference.offset)]
pub struct ReadError {
    /// The location of the item.
    pub reference: Reference,
    /// The cause.
    pub problem: ReadProblem,
}

impl ReadError {
    /// Whether the item is destroyed. Other errors, such as a lack of descriptors, can pass.
    pub fn is_damage(&self) -> bool {
        match &self.problem {
            ReadProblem::Io(error) => is_lost(error),
            ReadProblem::Damaged(_) => true,
        }
    }
}

/// The cause of a [`ReadError`].
#[derive(Debug, thiserror::Error)]
pub enum ReadProblem {
    /// Opening or reading the file has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is short, or the bytes are wrong.
    #[error(transparent)]
    Damaged(#[from] ItemError),
}

/// Reads items. It keeps the last file open, so sorted references are cheap.
pub struct ResultReader<S: Storage> {
    storage: S,
    last: Option<(FileId, S::File)>,
}

impl<S: Storage> ResultReader<S> {
    /// A reader without an open file.
    pub fn new(storage: S) -> Self {
        ResultReader { storage, last: None }
    }

    /// Returns the packed record of `key`, after checking the item's CRC, location and key.
    pub fn read(&mut self, db: u8, key: &[u8], reference: Reference) -> Result<Vec<u8>, ReadError> {
        self.try_read(db, key, reference)
            .map_err(|problem| ReadError { reference, problem })
    }

    fn try_read(&mut self, db: u8, key: &[u8], reference: Reference) -> Result<Vec<u8>, ReadProblem> {
        self.last.take_if(|(id, _)| *id != reference.file);
        let (_, file) = match &mut self.last {
            Some(open) => open,
            none => none.insert((
                reference.file,
                self.storage.open(Dir::Results, &reference.file.name())?,
            )),
        };
        let length = usize::try_from(reference.item_bytes(key)).map_err(|_| out_of_memory())?;
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(length).map_err(|_| out_of_memory())?;
        bytes.resize(length, 0);
        let count = read_exact_or_end(file, reference.offset.into(), &mut bytes)?;
        let value_bytes = Item::decode(&bytes[..count], db, key, reference)?.value.len();
        // The value is the end of the item.
        bytes.drain(..length - value_bytes);
        Ok(bytes)
    }
}

/// Reads a whole file, and returns the offset of its first invalid item. Calls `progress` after each valid one.
pub fn first_damage(
    file: impl StorageFile,
    id: FileId,
    progress: &mut dyn FnMut(),
) -> io::Result<Option<u64>> {
    let mut window = Window::new(file, 0)?;
    while window.left() > 0 {
        let (offset, left) = (window.offset(), window.left().min(RECORD_BYTES_MAX));
        let length =
            RawRecord::declared_len(window.peek(RECORD_HEADER_BYTES)?).filter(|length| *length <= left);
        let (Some(Ok(length)), Ok(at)) = (length.map(usize::try_from), u32::try_from(offset)) else {
            return Ok(Some(offset));
        };
        if Item::parse(window.peek(length)?, id, at).is_err() {
            return Ok(Some(offset));
        }
        window.advance(length);
        progress();
    }
    Ok(None)
}

/// Reads a listed file, and returns the offset from which it is damaged, missing or unreadable.
pub fn first_fault<S: Storage>(storage: &S, listed: ListedFile) -> Option<u64> {
    let check = |file: S::File| {
        // A snapshot lists a lost file with the length 0.
        let end = Some(file.len()?).filter(|bytes| *bytes < listed.bytes.max(1));
        Ok(first_damage(file, listed.id, &mut || {})?.or(end))
    };
    let opened = storage.open(Dir::Results, &listed.id.name());
    opened.and_then(check).unwrap_or(Some(0))
}

/// Fills `buf` from `offset` of a file that is being copied. Unreadable pages become zeros, so only their items are lost.
pub fn read_for_copy(file: &impl StorageFile, offset: u64, buf: &mut [u8]) {
    const PAGE_BYTES: usize = 4096;
    if read_exact_or_end(file, offset, buf).is_ok_and(|count| count == buf.len()) {
        return;
    }
    for (page, offset) in buf.chunks_mut(PAGE_BYTES).zip((offset..).step_by(PAGE_BYTES)) {
        let count = read_exact_or_end(file, offset, page).unwrap_or(0);
        page[count..].fill(0);
    }
}

/// The files in `results/`. Other names are ignored.
pub fn list<S: Storage>(storage: &S) -> io::Result<BTreeSet<FileId>> {
    let names = storage.list(Dir::Results)?;
    Ok(names.iter().filter_map(|name| FileId::parse(name)).collect())
}

/// The length of a file.
pub fn file_bytes<S: Storage>(storage: &S, id: FileId) -> io::Result<u64> {
    storage.open(Dir::Results, &id.name())?.len()
}

/// Whether a failed `open` means that the file is missing or destroyed. Other errors, such as a wrong permission, can pass.
pub fn is_lost(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
        || matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::UCLEAN))
}

/// Whether each file exists with at least its listed length. A file that is listed as lost need not exist.
pub fn are_present<S: Storage>(storage: &S, files: &[ListedFile]) -> bool {
    files
        .iter()
        .all(|file| file_bytes(storage, file.id).unwrap_or(0) >= file.bytes)
}

/// The files that the snapshot with this start lsn lists.
pub fn listed_by<S: Storage>(storage: &S, start: Lsn) -> Result<Vec<ListedFile>, SnapshotProblem> {
    let file = storage.open(Dir::Snap, &snapshot_name(start));
    snapshot::read_file_list(&file.map_err(|error| SnapshotProblem::Unreadable { error, offset: 0 })?)
}

/// Removes and returns the files that are unused and that no snapshot lists.
///
/// # Errors
/// A snapshot's list is unreadable, or a removal has failed.
pub fn remove_unlisted<S: Storage>(
    storage: &S,
    is_unused: impl Fn(FileId) -> bool,
) -> Result<BTreeSet<FileId>, WriteError> {
    let mut files = list(storage).map_err(WriteError::Retry)?;
    files.retain(|id| is_unused(*id));
    if files.is_empty() {
        return Ok(files);
    }
    for start in list_lsns(storage, Dir::Snap).map_err(WriteError::Retry)? {
        let listed = listed_by(storage, start).map_err(|problem| {
            let name = snapshot_name(start);
            WriteError::Retry(io::Error::other(format!("snap/{name} may need them: {problem}")))
        })?;
        listed.iter().for_each(|file| _ = files.remove(&file.id));
    }
    if !files.is_empty() {
        // A killed process may have replaced or removed a snapshot without a sync. A power loss would bring it back.
        sync_directory(storage, Dir::Snap)?;
    }
    // The removals need no sync. A start removes a file that returns.
    for id in &files {
        storage
            .remove(Dir::Results, &id.name())
            .map_err(WriteError::Retry)?;
    }
    Ok(files)
}
