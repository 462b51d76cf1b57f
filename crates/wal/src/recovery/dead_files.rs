//! Frees the space of dead result files before a start.

use std::collections::BTreeSet;

use super::cases::Row;
use super::error::OpenError;
use super::prepare;
use super::report::LogReport;
use crate::results;
use crate::storage::{Dir, Storage};

/// Removes the result files whose death is committed, although a snapshot lists them. Returns their number.
///
/// [`open`](super::open()) does this on a full disk. Any other call has the same conditions, and must precede `open`.
pub fn remove_dead_files<S: Storage>(storage: &S, report: &LogReport) -> Result<usize, OpenError> {
    let (Some(base), Some(end), true) = (&report.snapshot, &report.end, report.verdict.starts()) else {
        return Ok(0);
    };
    let (committed, time) = report.committed;
    let listed = BTreeSet::from_iter(base.files.iter().map(|file| file.id));
    let mut dead = results::list(storage)
        .map_err(|error| OpenError::io(format!("listing {}", storage.describe(Dir::Results, "")), error))?;
    // A file that only an older snapshot lists has died before the end of the base.
    dead.retain(|id| {
        listed.contains(id) || (id.seal < base.header.start_lsn && base.trailer.end_lsn <= committed)
    });
    for file in report.files_live_at(committed, time) {
        dead.remove(&file.id);
    }
    if dead.is_empty() {
        return Ok(0);
    }
    // A power loss must not take back the records that prove the deaths.
    if report.row != Row::IntactAfterShutdown {
        let tail = end.tail.as_ref().expect("the caller set `retain_tail`");
        prepare::rewrite_tail(storage, end, tail, end.offset)?;
    }
    prepare::sync_accepted(storage, report)?;
    Ok(results::remove_each(storage, dead, &mut || {}).len())
}
