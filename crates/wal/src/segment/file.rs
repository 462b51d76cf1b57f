//! Creates segment files.

use idem_protocol::wal::{SEGMENT_HEADER_BYTES, SegmentHeader, segment_name};

use crate::error::WriteError;
use crate::storage::durable::{sync_directory, sync_file, widen, write_all_at, zero_fill};
use crate::storage::{Dir, Storage};

/// The name of a segment until its header is synced. A start removes this file or reuses it as a spare.
pub const NEW_SEGMENT_TEMPORARY: &str = "new.tmp";

/// Durably creates a zero-filled segment of length `bytes` without using a spare. Used for the first segment of a log.
pub fn create_segment<S: Storage>(
    storage: &S,
    header: &SegmentHeader,
    bytes: u64,
) -> Result<S::File, WriteError> {
    assert!(bytes >= widen(SEGMENT_HEADER_BYTES), "a segment has a header");
    let file = storage
        .create(Dir::Wal, NEW_SEGMENT_TEMPORARY)
        .map_err(WriteError::Retry)?;
    let filled = zero_fill(&file, 0, bytes).and_then(|()| write_all_at(&file, 0, &header.encode_page()));
    if let Err(error) = filled {
        // A partial file would hold space that the next attempt needs.
        let _ = storage.remove(Dir::Wal, NEW_SEGMENT_TEMPORARY);
        return Err(WriteError::Retry(error));
    }
    sync_file(storage, &file, Dir::Wal, NEW_SEGMENT_TEMPORARY)?;
    let name = segment_name(header.first_lsn);
    storage
        .rename(Dir::Wal, NEW_SEGMENT_TEMPORARY, &name)
        .map_err(WriteError::Retry)?;
    sync_directory(storage, Dir::Wal)?;
    Ok(file)
}
