//! The names, checks and removal of result files. The crate `idem-results` writes and reads their contents.
//!
//! # Invariants
//!
//! * A file gets its name only after its sync, and then never changes.
//! * An unlisted file is never needed after a crash, because the log holds its records too.
//! * A file is removed only if the lists of all snapshots are readable and none contains it. A full disk has exceptions, which
//!   `crates/store/src/removal.rs` lists.

pub mod marks;

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;

use idem_protocol::Lsn;
use idem_protocol::results::{Checksum, FileId, ListedFile};
use idem_protocol::wal::snapshot_name;
use rustix::io::Errno;

use crate::error::WriteError;
use crate::platform::DAMAGE_ERRORS;
use crate::reader::{SnapshotProblem, snapshot};
use crate::storage::durable::{list_lsns, read_exact_or_end, sync_directory};
use crate::storage::{Dir, Storage, StorageFile};

const CHECK_BYTES: usize = 1 << 20;
const CHUNK_BYTES: usize = 128 << 10;

/// The copies of one file that a repair has read and found damaged. Its next attempt does not read them again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BadCopies {
    /// The node's own file at that time. An operator can replace it.
    pub own: Option<FileVersion>,
    /// The addresses of other nodes.
    pub peers: BTreeSet<String>,
}

/// Changes when a file is replaced or written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileVersion {
    inode: u64,
    bytes: u64,
    changed_at: (i64, i64),
}

impl From<Metadata> for FileVersion {
    fn from(file: Metadata) -> FileVersion {
        FileVersion {
            inode: file.ino(),
            bytes: file.len(),
            changed_at: (file.ctime(), file.ctime_nsec()),
        }
    }
}

/// The name of a file from another node, until it is checked and synced. A start removes all `.tmp` files.
pub fn incoming_name(id: FileId) -> String {
    format!("{id}.incoming.tmp")
}

/// Reads a whole file, and calls `progress` after each mebibyte. A wrong length or checksum gives `InvalidData`.
pub fn check(file: impl StorageFile, listed: &ListedFile, progress: &mut dyn FnMut()) -> io::Result<()> {
    let damage = |reason| Err(io::Error::new(io::ErrorKind::InvalidData, reason));
    let bytes = file.len()?;
    if bytes != listed.bytes {
        return damage(format!("it has {bytes} bytes instead of {}", listed.bytes));
    }
    let mut buffer = vec![0; usize::try_from(bytes).unwrap_or(usize::MAX).min(CHECK_BYTES)];
    let mut checksum = Checksum::new();
    for offset in (0..bytes).step_by(CHECK_BYTES) {
        let count = read_exact_or_end(&file, offset, &mut buffer)?;
        checksum.update(&buffer[..count]);
        progress();
    }
    match checksum.digest() {
        found if found == listed.checksum => Ok(()),
        found => damage(format!(
            "it has checksum {found:016x} instead of {:016x}",
            listed.checksum
        )),
    }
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

/// The first `bytes` of a file in pieces, as [`read_for_copy`] gives them.
pub fn chunks(file: &impl StorageFile, bytes: u64) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes).step_by(CHUNK_BYTES).map(move |offset| {
        let mut chunk = vec![
            0;
            usize::try_from(bytes - offset)
                .unwrap_or(usize::MAX)
                .min(CHUNK_BYTES)
        ];
        read_for_copy(file, offset, &mut chunk);
        chunk
    })
}

/// Removes a file and its mark. A missing file counts as removed.
pub fn remove<S: Storage>(storage: &S, id: FileId) -> io::Result<()> {
    match storage.remove(Dir::Results, &id.name()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => marks::clear(storage, id),
    }
    Ok(())
}

/// Removes files although snapshots list them, and returns those that are gone. Calls `progress` after each.
pub fn discard<S: Storage>(
    storage: &S,
    dead: impl IntoIterator<Item = FileId>,
    progress: &mut dyn FnMut(),
) -> Result<Vec<FileId>, WriteError> {
    // A replica's log may not end these files yet. Its start then needs their index.
    if !storage.list(Dir::Index).map_err(WriteError::Retry)?.is_empty() {
        sync_directory(storage, Dir::Index)?;
        sync_directory(storage, Dir::Root)?;
    }
    Ok(remove_each(storage, dead, progress))
}

/// Returns the files that are gone. A file that cannot be removed does not stop the others. It fails again once no
/// snapshot lists it, and that removal reports the error.
pub(crate) fn remove_each<S: Storage>(
    storage: &S,
    files: impl IntoIterator<Item = FileId>,
    progress: &mut dyn FnMut(),
) -> Vec<FileId> {
    let mut gone = Vec::new();
    for id in files {
        if remove(storage, id).is_ok() {
            gone.push(id);
        }
        progress();
    }
    gone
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
        || Errno::from_io_error(error).is_some_and(|errno| DAMAGE_ERRORS.contains(&errno))
}

/// Whether each file exists with its listed length.
pub fn are_present<S: Storage>(storage: &S, files: &[ListedFile]) -> bool {
    files
        .iter()
        .all(|file| file_bytes(storage, file.id).is_ok_and(|bytes| bytes == file.bytes))
}

/// The files that the snapshot with this start lsn lists.
pub fn listed_by<S: Storage>(storage: &S, start: Lsn) -> Result<Vec<ListedFile>, SnapshotProblem> {
    let file = storage.open(Dir::Snap, &snapshot_name(start));
    snapshot::read_file_list(file.map_err(|error| SnapshotProblem::Unreadable { error, offset: 0 })?)
}

/// Removes and returns the files that are unused and that no snapshot lists.
///
/// # Errors
/// A snapshot's list is unreadable, or a removal has failed.
pub fn remove_unlisted<S: Storage>(
    storage: &S,
    is_unused: impl Fn(FileId) -> bool,
) -> Result<BTreeSet<FileId>, WriteError> {
    let files = removable(storage, is_unused)?;
    for id in &files {
        remove(storage, *id).map_err(WriteError::Retry)?;
    }
    Ok(files)
}

/// The unused files that no snapshot lists. Their removal needs no sync, because a start removes a file that returns.
pub(crate) fn removable<S: Storage>(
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
        for file in listed {
            files.remove(&file.id);
        }
    }
    if !files.is_empty() {
        // A killed process may have replaced or removed a snapshot without a sync. A power loss would bring it back.
        sync_directory(storage, Dir::Snap)?;
    }
    Ok(files)
}
