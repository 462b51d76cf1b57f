//! Selects and removes obsolete snapshots and segments.
//!
//! A segment is *wholly below* an lsn if its successor starts at or below that lsn. A *pin* is an lsn that a reader
//! still needs.
//!
//! # Invariants
//!
//! * The two newest valid snapshots are retained, and so is one that starts at a pin. Older snapshots are removed before any
//!   segment.
//! * A damaged snapshot does not count as one of the two. It is removed once it is older than both.
//! * A segment is removed only if two valid snapshots exist. It must be wholly below the older one's start, below end −
//!   `wal-keep-bytes`, and below every pin. The newest segment is never removed.
//! * `wal-keep-bytes` keeps neither a damaged segment nor an older one. A file that scrubbing has found damaged moves to
//!   `diverged/` instead of being removed.
//! * Files are removed oldest first, with a directory sync after each, so a crash leaves no gap.
//!
//! Retention uses lsns and never time, so a clock jump cannot delete a log.

mod pins;

use std::collections::BTreeSet;

use idem_protocol::Lsn;
use idem_protocol::snapshot::SNAPSHOTS_RETAINED;
use idem_protocol::wal::{parse_segment_name, parse_snapshot_name};

pub use self::pins::{Pin, Pins};
use crate::error::WriteError;
use crate::scrub::DataFile;
use crate::storage::durable::sync_directory;
use crate::storage::{Dir, Storage};

/// `diverged/` keeps this many damaged segments, and as many damaged snapshots. A failing disk must not fill itself.
const DAMAGED_FILES_MAX: usize = 2;

/// The existing files and the limits of retention.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The start lsn of each snapshot, and whether the snapshot is valid.
    pub snapshots: Vec<(Lsn, bool)>,
    /// First lsns of the segments.
    pub segments: Vec<Lsn>,
    /// The log's end.
    pub end: Lsn,
    /// The amount of log to keep, counted back from its end (`wal-keep-bytes`).
    pub keep_bytes: u64,
    /// The lsns that readers still need.
    pub pins: Vec<Lsn>,
    /// The files that scrubbing has found damaged.
    pub damaged: BTreeSet<DataFile>,
}

/// The files to remove, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removals {
    /// Start lsns.
    pub snapshots: Vec<Lsn>,
    /// First lsns.
    pub segments: Vec<Lsn>,
}

/// Selects the files to remove.
pub fn plan(inventory: &Inventory) -> Removals {
    let mut snapshots = inventory.snapshots.clone();
    snapshots.sort_unstable();
    let valid: Vec<Lsn> = snapshots
        .iter()
        .filter(|(_, valid)| *valid)
        .map(|(start, _)| *start)
        .collect();
    let Some(older) = valid
        .len()
        .checked_sub(SNAPSHOTS_RETAINED.into())
        .map(|index| valid[index])
    else {
        return Removals::default();
    };
    let outdated = snapshots
        .iter()
        .map(|(start, _)| *start)
        .take_while(|start| *start < older)
        .filter(|start| !inventory.pins.contains(start))
        .collect();

    let behind_end = Lsn::new(inventory.end.get().saturating_sub(inventory.keep_bytes));
    let pinned = inventory.pins.iter().copied().min().unwrap_or(Lsn::MAX);
    let mut segments = inventory.segments.clone();
    segments.sort_unstable();
    let damaged = segments
        .windows(2)
        .filter(|pair| inventory.damaged.contains(&DataFile::Segment(pair[0])));
    let retained_from = damaged.map(|pair| pair[1]).fold(behind_end, Lsn::max);
    let needed_from = older.min(retained_from).min(pinned);
    let unneeded = segments
        .windows(2)
        .take_while(|pair| pair[1] <= needed_from)
        .map(|pair| pair[0])
        .collect();
    Removals {
        snapshots: outdated,
        segments: unneeded,
    }
}

/// Removes the planned files. After an error, the next plan includes the remaining ones.
pub fn execute<S: Storage>(
    storage: &S,
    removals: &Removals,
    damaged: &BTreeSet<DataFile>,
) -> Result<(), WriteError> {
    let snapshots = removals.snapshots.iter().copied().map(DataFile::Snapshot);
    for file in snapshots.chain(removals.segments.iter().copied().map(DataFile::Segment)) {
        let (dir, name) = file.location();
        // The damaged file only helps a diagnosis. If it cannot move, it is removed.
        if !damaged.contains(&file) || move_aside(storage, dir, &name).is_err() {
            storage.remove(dir, &name).map_err(WriteError::Retry)?;
        }
        sync_directory(storage, dir)?;
    }
    Ok(())
}

fn move_aside<S: Storage>(storage: &S, dir: Dir, name: &str) -> std::io::Result<()> {
    let parse = if dir == Dir::Wal {
        parse_segment_name
    } else {
        parse_snapshot_name
    };
    let earlier = storage.list(Dir::Diverged)?;
    for old in earlier
        .iter()
        .filter(|old| parse(old).is_some())
        .rev()
        .skip(DAMAGED_FILES_MAX - 1)
    {
        storage.remove(Dir::Diverged, old)?;
    }
    storage.move_to_diverged(dir, name, name)
}

#[cfg(test)]
mod tests;
