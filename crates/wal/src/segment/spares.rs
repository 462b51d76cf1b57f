//! Spares are preallocated segment files. With a spare, a rotation needs no free space and no zero fill.

use crate::batch::Spare;
use crate::error::WriteError;
use crate::storage::durable::{sync_file, zero_fill};
use crate::storage::{Dir, Storage};

/// The file name of a spare is this prefix and a number.
pub const SPARE_PREFIX: &str = "spare-";

/// `spare-<number>`.
pub fn spare_name(number: u32) -> String {
    format!("{SPARE_PREFIX}{number}")
}

/// A spare is written and synced in steps of this size.
const STEP_BYTES: u64 = 1 << 20;

/// Creates `wal/spare-<number>`, zero-filled and synced. A failed write removes the partial file. The directory is not
/// synced, because rotation renames the file before use.
///
/// Each step is synced, and `pause` runs between steps. A single sync of 64 MB would delay the log's syncs by half a
/// second.
pub fn make_spare<S: Storage>(storage: &S, spare: Spare, pause: &mut dyn FnMut()) -> Result<(), WriteError> {
    let name = spare_name(spare.number);
    let file = storage.create(Dir::Wal, &name).map_err(WriteError::Retry)?;
    let mut at = 0;
    loop {
        let end = spare.bytes.min(at + STEP_BYTES);
        if let Err(error) = zero_fill(&file, at, end) {
            drop(file);
            // Release the space. If this fails too, the next start removes the file.
            let _ = storage.remove(Dir::Wal, &name);
            return Err(WriteError::Retry(error));
        }
        sync_file(storage, &file, Dir::Wal, &name)?;
        if end == spare.bytes {
            return Ok(());
        }
        at = end;
        pause();
    }
}
