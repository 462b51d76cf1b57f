//! Steps 2 to 4 of `open.rs`, which make the accepted log durable before the server appends to it.

use std::io;

use idem_protocol::wal::{FORMAT_VERSION, FRAME_HEADER_BYTES, SegmentHeader, padded};

use super::error::OpenError;
use super::report::{LogEnd, LogReport};
use super::tail::TailImage;
use crate::reader::segment::HeaderPage;
use crate::storage::durable::{sync_directory, sync_file, widen, write_all_at, zero_fill};
use crate::storage::{Dir, Storage};

/// Rewrites the frames that are not known to be durable from memory, zeroes the segment from L to `zero_to`, and syncs.
pub(crate) fn rewrite_tail<S: Storage>(
    storage: &S,
    end: &LogEnd,
    tail: &TailImage,
    zero_to: u64,
) -> Result<(), OpenError> {
    let what = || format!("writing {}", storage.describe(Dir::Wal, &end.segment));
    let bytes = end.segment_bytes.saturating_sub(tail.rewrite_from(end.offset));
    let failed = |error: io::Error| OpenError::space(what(), bytes, error);
    let file = open_write(storage, Dir::Wal, &end.segment)?;
    let mut at = tail.rewrite_from(end.offset);
    for (offset, bytes) in tail.frames() {
        assert_eq!(offset, at, "retained frames are contiguous");
        write_all_at(&file, offset, bytes).map_err(failed)?;
        at = offset + bytes.len() as u64;
    }
    assert_eq!(at, end.offset, "retained frames end at L");
    zero_fill(&file, end.offset, zero_to).map_err(failed)?;
    sync_file(storage, &file, Dir::Wal, &end.segment)?;
    Ok(())
}

/// The length that the newest segment needs: the padding of its last frame, and room for a proof frame unless it ends with one.
pub(crate) fn required_bytes(end: &LogEnd) -> u64 {
    let proof_bytes = if end.ends_with_proof {
        0
    } else {
        widen(FRAME_HEADER_BYTES)
    };
    padded(end.offset) + proof_bytes
}

/// Extends a segment that was truncated at its clean mark. The start clears that mark, and the next start would otherwise
/// refuse the file. The caller syncs.
pub(crate) fn restore_length<S: Storage>(storage: &S, end: &LogEnd) -> Result<(), OpenError> {
    let to = required_bytes(end);
    if to <= end.segment_bytes {
        return Ok(());
    }
    let what = || format!("writing {}", storage.describe(Dir::Wal, &end.segment));
    let file = open_write(storage, Dir::Wal, &end.segment)?;
    zero_fill(&file, end.offset, to).map_err(|error| OpenError::space(what(), to - end.offset, error))
}

/// Syncs every file and directory that the verdict accepted.
pub(crate) fn sync_accepted<S: Storage>(storage: &S, report: &LogReport) -> Result<(), OpenError> {
    for segment in &report.segments {
        let file = open_write(storage, Dir::Wal, &segment.name)?;
        sync_file(storage, &file, Dir::Wal, &segment.name)?;
    }
    if let Some(snapshot) = &report.snapshot {
        // In a freshly copied directory, the snapshot may exist only in the page cache.
        let file = open_write(storage, Dir::Snap, &snapshot.name)?;
        sync_file(storage, &file, Dir::Snap, &snapshot.name)?;
        let mut has_files = false;
        for name in snapshot.files.iter().map(|listed| listed.id.name()) {
            // A file that cannot be opened affects only its keys, and the store reports it when it reads its counts.
            if let Ok(file) = storage.open(Dir::Results, &name) {
                sync_file(storage, &file, Dir::Results, &name)?;
                has_files = true;
            }
        }
        if has_files {
            sync_directory(storage, Dir::Results)?;
        }
    }
    for dir in [Dir::Wal, Dir::Snap, Dir::Root] {
        sync_directory(storage, dir)?;
    }
    Ok(())
}

/// Gives the newest segment the format of this build, so that no older program reads the records that this build appends.
///
/// The header changes in place, which needs no space, and also works for a segment that is empty and can have no successor.
/// Each of its copies lies within one sector, so a crash leaves that copy old or new.
pub(crate) fn raise_format<S: Storage>(storage: &S, end: &LogEnd) -> Result<(), OpenError> {
    let what = || {
        format!(
            "updating the header of {}",
            storage.describe(Dir::Wal, &end.segment)
        )
    };
    let failed = |error| OpenError::io(what(), error);
    let page = storage
        .open(Dir::Wal, &end.segment)
        .and_then(|file| HeaderPage::read(&file))
        .map_err(failed)?;
    let mut copies = [page.first, page.second].into_iter().flatten();
    let Some(older) = copies.find(|copy| copy.format < FORMAT_VERSION) else {
        return Ok(());
    };
    let header = SegmentHeader {
        format: FORMAT_VERSION,
        ..older
    };
    let file = open_write(storage, Dir::Wal, &end.segment)?;
    write_all_at(&file, 0, &header.encode_page()).map_err(failed)?;
    Ok(sync_file(storage, &file, Dir::Wal, &end.segment)?)
}

fn open_write<S: Storage>(storage: &S, dir: Dir, name: &str) -> Result<S::File, OpenError> {
    let what = || format!("opening {} for writing", storage.describe(dir, name));
    storage
        .open_write(dir, name)
        .map_err(|error| OpenError::io(what(), error))
}
