//! Temporary files and spares that an earlier run left behind.
//!
//! Their contents are never trusted, because they may not have been synced. Temporary files are removed. Spares are zeroed
//! and synced again: on a full disk, another program could take the space of a removed spare.

use std::io;

use super::error::OpenError;
use crate::batch::{SPARES_READY, Spare, completion_bytes};
use crate::control::CONTROL_TEMPORARY;
use crate::error::FatalError;
use crate::segment::{NEW_SEGMENT_TEMPORARY, SPARE_PREFIX, spare_name};
use crate::snapshot::SNAPSHOT_TEMPORARY_SUFFIX;
use crate::storage::durable::{sync_directory, sync_file, zero_fill};
use crate::storage::{Dir, Storage, StorageFile};

/// Spares with higher numbers are not reused, so that the numbering cannot overflow.
const SPARE_NUMBER_MAX: u32 = u32::MAX / 2;

fn list<S: Storage>(storage: &S) -> io::Result<Vec<(Dir, String)>> {
    let mut found = Vec::new();
    for dir in [Dir::Root, Dir::Wal, Dir::Snap] {
        found.extend(storage.list(dir)?.into_iter().map(|name| (dir, name)));
    }
    found.retain(|(dir, name)| match dir {
        Dir::Root => name == CONTROL_TEMPORARY,
        Dir::Wal => name == NEW_SEGMENT_TEMPORARY || name.starts_with(SPARE_PREFIX),
        Dir::Snap => name.ends_with(SNAPSHOT_TEMPORARY_SUFFIX),
        Dir::Diverged | Dir::Results | Dir::Index => false,
    });
    Ok(found)
}

/// Reuses the completion spare and the regular spares of length `spare_bytes`. Removes all other leftovers.
///
/// The result starts with the completion spare, so that a start that needs space takes it last.
pub(super) fn clean_up<S: Storage>(
    storage: &S,
    spare_bytes: Option<u64>,
    notes: &mut Vec<String>,
) -> Result<Vec<Spare>, OpenError> {
    let mut found = list(storage).map_err(|error| OpenError::io("listing the data directory", error))?;
    let spares = match spare_bytes {
        Some(bytes) => {
            reclaim_spare(storage, &mut found, bytes)?;
            reuse_spares(storage, &found, bytes)?
        }
        None => Vec::new(),
    };
    found.retain(|(_, name)| spares.iter().all(|spare| spare_name(spare.number) != *name));
    for (dir, name) in found {
        match storage.remove(dir, &name) {
            // Every run leaves spares. Only the other files indicate an interrupted operation.
            Ok(()) if name.starts_with(SPARE_PREFIX) => {}
            Ok(()) => notes.push(format!("removed the leftover {}", dir.join(&name))),
            // A name that is not UTF-8 is listed lossily and cannot be found again. The server did not create it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(OpenError::io(
                    format!("removing {}", storage.describe(dir, &name)),
                    error,
                ));
            }
        }
    }
    Ok(spares)
}

/// Renames the file of an interrupted rotation back to a spare, on disk and in `found`.
fn reclaim_spare<S: Storage>(
    storage: &S,
    found: &mut [(Dir, String)],
    regular_bytes: u64,
) -> Result<(), FatalError> {
    let is_unused = |name: &String| found.iter().all(|(_, other)| other != name);
    if let Some(unused) = (0..=SPARE_NUMBER_MAX).map(spare_name).find(is_unused)
        && let Some((_, name)) = found.iter_mut().find(|(_, name)| name == NEW_SEGMENT_TEMPORARY)
        && unshared_bytes(storage, name).is_some_and(|bytes| bytes >= regular_bytes)
    {
        // After this sync, a power loss can give the file only these two names. Neither is a segment, so zeroing is safe.
        sync_directory(storage, Dir::Wal)?;
        if storage.rename(Dir::Wal, name, &unused).is_ok() {
            *name = unused;
        }
    }
    Ok(())
}

/// Zeroes and syncs the spares to reuse. Skips those that cannot be written.
fn reuse_spares<S: Storage>(
    storage: &S,
    found: &[(Dir, String)],
    regular_bytes: u64,
) -> Result<Vec<Spare>, FatalError> {
    let mut candidates: Vec<Spare> = found
        .iter()
        .filter_map(|(_, name)| inspect_spare(storage, name))
        .collect();
    candidates.sort_by_key(|spare| spare.bytes);
    let mut reused: Vec<Spare> = Vec::new();
    for spare in candidates {
        let is_regular = spare.bytes == regular_bytes && reused.len() < SPARES_READY;
        let is_for_completions = spare.bytes >= regular_bytes.max(completion_bytes(regular_bytes))
            && reused
                .iter()
                .all(|other| other.bytes < completion_bytes(regular_bytes));
        let name = spare_name(spare.number);
        if (is_regular || is_for_completions)
            && let Ok(file) = storage.open_write(Dir::Wal, &name)
            && zero_fill(&file, 0, spare.bytes).is_ok()
        {
            sync_file(storage, &file, Dir::Wal, &name)?;
            reused.insert(0, spare);
        }
    }
    Ok(reused)
}

/// Returns `None` unless `wal/<name>` is a spare that is safe to overwrite.
fn inspect_spare<S: Storage>(storage: &S, name: &str) -> Option<Spare> {
    let number = name.strip_prefix(SPARE_PREFIX)?.parse().ok()?;
    if number > SPARE_NUMBER_MAX || spare_name(number) != name {
        return None;
    }
    let bytes = unshared_bytes(storage, name)?;
    Some(Spare { number, bytes })
}

/// The length of `wal/<name>`, or `None` for a link. Zeroing through a link would destroy another file, possibly a segment.
fn unshared_bytes<S: Storage>(storage: &S, name: &str) -> Option<u64> {
    if !storage.is_unshared(Dir::Wal, name).ok()? {
        return None;
    }
    storage.open(Dir::Wal, name).ok()?.len().ok()
}
