//! Scrubbing: finds damage in the files of a running server, while its memory can still replace them.
//!
//! ```text
//! pass ── Finding ─┬─▶ a segment or a snapshot: LogRepair ─▶ a new segment, two snapshots ─▶ retention moves the file aside
//!                  └─▶ a result file: a peer sends it again, or a compaction replaces it
//! ```
//!
//! # Invariants
//!
//! * A pass only reads. It checks only bytes that were complete when it was planned.
//! * A file counts as damaged only if two checks in a row fail.
//! * An error that says nothing about the file, such as a lack of descriptors, is not damage.

mod repair;
mod uncached;

use std::sync::Arc;
use std::{fmt, io};

use idem_protocol::Lsn;
use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::wal::{segment_name, snapshot_name};

pub use self::repair::LogRepair;
pub use self::uncached::Pace;
use self::uncached::Uncached;
use crate::reader::{FrameStep, HeaderPage, SegmentReader, SnapshotProblem, snapshot};
use crate::results;
use crate::storage::durable::list_lsns;
use crate::storage::{Dir, Storage};

/// A file that a pass checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DataFile {
    /// The segment with this first lsn.
    Segment(Lsn),
    /// The snapshot with this start lsn.
    Snapshot(Lsn),
    /// A result file.
    Results(FileId),
}

impl DataFile {
    /// The directory and the name.
    pub fn location(self) -> (Dir, String) {
        match self {
            DataFile::Segment(first) => (Dir::Wal, segment_name(first)),
            DataFile::Snapshot(start) => (Dir::Snap, snapshot_name(start)),
            DataFile::Results(id) => (Dir::Results, id.name()),
        }
    }
}

impl fmt::Display for DataFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (dir, name) = self.location();
        out.write_str(&dir.join(&name))
    }
}

/// The state of the server when a pass begins.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// The end of the synced log.
    pub synced: Lsn,
    /// The start of the newest snapshot.
    pub snapshot: Option<Lsn>,
    /// The result files to check.
    pub results: Vec<ListedFile>,
}

/// A file that has failed its check.
#[derive(Debug)]
pub enum Finding {
    /// The file is damaged, for this reason.
    Damaged(DataFile, String),
    /// The file could not be checked.
    Skipped(DataFile, io::Error),
}

/// Checks the segments and the snapshots, newest first, and then the result files.
///
/// # Errors
/// A directory cannot be listed, or `pace` has ended the pass.
pub fn run<S: Storage>(
    storage: &S,
    plan: &Plan,
    pace: &Pace,
    report: &mut dyn FnMut(Finding),
) -> io::Result<()> {
    let firsts = list_lsns(storage, Dir::Wal)?.into_iter();
    let mut files = Vec::new();
    let mut end = plan.synced;
    for first in firsts.filter(|first| *first < plan.synced).rev() {
        files.push((DataFile::Segment(first), std::mem::replace(&mut end, first)));
    }
    let starts = list_lsns(storage, Dir::Snap)?;
    // A newer snapshot allows retention to remove both files. It is published first, and listed last here.
    if starts.last().copied() <= plan.snapshot {
        let start = plan.snapshot.unwrap_or_default();
        let snapshot = plan
            .snapshot
            .filter(|start| !starts.contains(start))
            .map(DataFile::Snapshot);
        for missing in snapshot
            .into_iter()
            .chain((start < end).then_some(DataFile::Segment(start)))
        {
            report(Finding::Damaged(
                missing,
                "a start needs this part of the log, but it is missing".to_owned(),
            ));
        }
    }
    files.extend(
        starts
            .into_iter()
            .rev()
            .map(|start| (DataFile::Snapshot(start), Lsn::ZERO)),
    );
    let results = plan
        .results
        .iter()
        .map(|listed| (DataFile::Results(listed.id), Lsn::ZERO, *listed));
    let log = files
        .into_iter()
        .map(|(file, end)| (file, end, ListedFile::default()));

    for (file, end, listed) in log.chain(results) {
        let check = || check(storage, file, end, &listed, pace);
        let outcome = check().or_else(|_| check());
        if !pace() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let Err(error) = outcome else { continue };
        let (dir, name) = file.location();
        let is_retired = dir != Dir::Results && !storage.list(dir)?.contains(&name);
        if is_retired {
            // Retention has removed it. A gap in the log shows as damage of the segment before it.
        } else if error.kind() == io::ErrorKind::InvalidData || results::is_lost(&error) {
            report(Finding::Damaged(file, error.to_string()));
        } else {
            report(Finding::Skipped(file, error));
        }
    }
    Ok(())
}

/// Checks one result file at full speed. The page cache could hide damage that a pass has found.
pub fn check_result_file<S: Storage>(storage: &S, file: &ListedFile) -> io::Result<()> {
    let pace: Pace = Arc::new(|| true);
    check(storage, DataFile::Results(file.id), Lsn::ZERO, file, &pace)
}

/// A segment must reach `end`, and a result file must match `listed`. Wrong bytes give `InvalidData`.
fn check<S: Storage>(
    storage: &S,
    file: DataFile,
    end: Lsn,
    listed: &ListedFile,
    pace: &Pace,
) -> io::Result<()> {
    let (dir, name) = file.location();
    let opened = Uncached::new(storage.open_uncached(dir, &name)?, Arc::clone(pace));
    match file {
        DataFile::Segment(first) => {
            let page = HeaderPage::read(&opened)?;
            let header = page
                .header()
                .ok()
                .filter(|header| header.first_lsn == first && !page.has_bad_copy());
            let mut reader =
                SegmentReader::new(opened, header.ok_or_else(|| damage("its header is invalid"))?)?;
            while reader.lsn() < end {
                if let FrameStep::Invalid(_) = reader.next_frame()? {
                    let (offset, lsn) = (reader.offset(), reader.lsn());
                    return Err(damage(format!(
                        "it has no valid frame at offset {offset} (lsn {lsn})"
                    )));
                }
            }
            Ok(())
        }
        DataFile::Snapshot(_) => match snapshot::read_file(opened, &name, &mut |_| Ok(()), &mut |_, _| {}) {
            Ok(_) => Ok(()),
            Err(SnapshotProblem::Unreadable { error, .. }) => Err(error),
            Err(problem) => Err(damage(problem)),
        },
        DataFile::Results(_) => results::check(opened, listed, &mut || {}),
    }
}

fn damage(reason: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.to_string())
}
