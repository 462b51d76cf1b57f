//! Cut files, `wal/cut-<lsn>-<time>.bin`: copies of the tails that recovery truncated.
//!
//! The server never reads them. A copy starts with a segment header, so `walctl` can read it like a segment.

use idem_protocol::wal::{SEGMENT_HEADER_BYTES, SegmentHeader};
use idem_protocol::{Lsn, UnixMs};

use super::error::OpenError;
use super::tail::TailImage;
use crate::storage::durable::{sync_directory, sync_file, widen, write_all_at};
use crate::storage::{Dir, Storage, StorageFile};

/// The number of cut files that are retained.
const CUT_FILES_MAX: usize = 16;

/// The Unix milliseconds in the name of a cut file. `None` for any other name.
pub fn cut_file_time(name: &str) -> Option<u64> {
    let (_, time) = name.strip_prefix("cut-")?.strip_suffix(".bin")?.split_once('-')?;
    time.parse().ok()
}

/// Returns the time and name of each cut file, oldest first.
fn list<S: Storage>(storage: &S) -> Result<Vec<(u64, String)>, OpenError> {
    let names = storage
        .list(Dir::Wal)
        .map_err(|error| OpenError::io("listing wal", error))?;
    let mut files = Vec::from_iter(
        names
            .into_iter()
            .filter_map(|name| Some((cut_file_time(&name)?, name))),
    );
    files.sort();
    Ok(files)
}

/// Returns a name that is newer than all existing ones, even if the clock went back. [`prune`] relies on this order.
fn next_name<S: Storage>(storage: &S, lsn: Lsn, now: UnixMs) -> Result<String, OpenError> {
    let earliest = list(storage)?
        .last()
        .map_or(0, |(time, _)| time.saturating_add(1));
    Ok(format!("cut-{:020}-{}.bin", lsn.get(), now.get().max(earliest)))
}

/// Durably saves `header` and the bytes from L, which is at file offset `from`. Returns the name of the copy.
pub(super) fn save_tail<S: Storage>(
    storage: &S,
    header: &SegmentHeader,
    tail: &TailImage,
    from: u64,
    now: UnixMs,
) -> Result<String, OpenError> {
    let name = next_name(storage, header.first_lsn, now)?;
    let header_bytes = widen(SEGMENT_HEADER_BYTES);
    let to = tail.junk_end(from);
    let written = storage.create(Dir::Wal, &name).and_then(|file| {
        write_all_at(&file, 0, &header.encode_page())?;
        // Runs of zeros stay holes: a sparse segment can be larger than the free space.
        for (offset, block) in tail.junk() {
            let length = block
                .len()
                .min(usize::try_from(to - offset).unwrap_or(usize::MAX));
            write_all_at(&file, header_bytes + offset - from, &block[..length])?;
        }
        file.set_len(header_bytes + to - from)?;
        Ok(file)
    });
    let file = written.map_err(|error| {
        // A partial copy would hold space that the next attempt needs.
        let _ = storage.remove(Dir::Wal, &name);
        let bytes = header_bytes + tail.junk_bytes().min(to - from);
        OpenError::space("the copy of the truncated tail", bytes, error)
    })?;
    sync_file(storage, &file, Dir::Wal, &name)?;
    sync_directory(storage, Dir::Wal)?;
    Ok(name)
}

/// Renames an uninitialized segment to a cut file. Returns the new name.
pub(super) fn move_aside<S: Storage>(
    storage: &S,
    name: &str,
    lsn: Lsn,
    now: UnixMs,
) -> Result<String, OpenError> {
    let new_name = next_name(storage, lsn, now)?;
    storage
        .rename(Dir::Wal, name, &new_name)
        .map_err(|error| OpenError::io(format!("renaming wal/{name}"), error))?;
    sync_directory(storage, Dir::Wal)?;
    Ok(new_name)
}

/// Removes the oldest cut files beyond [`CUT_FILES_MAX`], and adds a note for each.
pub(super) fn prune<S: Storage>(storage: &S, notes: &mut Vec<String>) -> Result<(), OpenError> {
    let files = list(storage)?;
    for (_, name) in &files[..files.len().saturating_sub(CUT_FILES_MAX)] {
        storage
            .remove(Dir::Wal, name)
            .map_err(|error| OpenError::io(format!("removing wal/{name}"), error))?;
        notes.push(format!("removed the oldest copy wal/{name}"));
    }
    Ok(())
}
