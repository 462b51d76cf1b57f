//! Reads the control file, the segment headers and the snapshots of a directory.

use std::io;

use idem_protocol::control::{Control, PendingChange, SLOT_BYTES};
use idem_protocol::wal::{HeaderError, SEGMENT_HEADER_BYTES, SegmentHeader, parse_segment_name};
use idem_protocol::{ClusterId, Lsn, NodeId};

use super::cases::Row;
use super::report::{Finding, FindingKind, Verdict};
use super::sink::Sink;
use crate::control::{CONTROL_NAME, read_copies};
use crate::reader::{HeaderPage, Snapshot, SnapshotProblem, snapshot};
use crate::storage::{Dir, Storage, StorageFile, durable};

#[derive(Debug)]
pub(super) enum ControlStatus {
    Missing,
    Damaged,
    OtherFormat(HeaderError),
    Unreadable(io::Error),
    Valid(Box<Control>),
}

impl ControlStatus {
    /// The address in a control file that `walctl init --replicaof` has written.
    pub(super) fn awaited_primary(&self) -> Option<&str> {
        match self {
            ControlStatus::Valid(control) if control.pending_change == PendingChange::FirstCopy => {
                Some(&control.primary_address)
            }
            _ => None,
        }
    }
}

/// Reads the control file. Adds a warning to `findings` if only one copy is valid.
pub(super) fn read_control<S: Storage>(storage: &S, findings: &mut Vec<Finding>) -> ControlStatus {
    let file = match storage.open(Dir::Root, CONTROL_NAME) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return ControlStatus::Missing,
        Err(error) => return ControlStatus::Unreadable(error),
    };
    let copies = match read_copies(&file) {
        [Err(error), Err(_)] => return ControlStatus::Unreadable(error),
        copies => copies.map(|copy| copy.unwrap_or(Err(HeaderError::Damaged))),
    };
    let damaged_slot = copies.iter().position(Result::is_err);
    match Control::from_copies(copies) {
        Ok(control) => {
            if let Some(slot) = damaged_slot {
                let message = "one copy in the control file is damaged; the next start rewrites it";
                let offset = durable::widen(slot * SLOT_BYTES);
                // A crash during an update leaves this state too.
                findings.push(Finding::new(FindingKind::Warning(Verdict::TornTail), message).at(
                    Dir::Root,
                    CONTROL_NAME,
                    offset,
                ));
            }
            ControlStatus::Valid(Box::new(control))
        }
        Err(HeaderError::Damaged) => ControlStatus::Damaged,
        Err(format) => ControlStatus::OtherFormat(format),
    }
}

#[derive(Debug)]
pub(super) struct SegmentFile {
    pub(super) name: String,
    pub(super) first: Lsn,
    /// Length and header page; an error for a file that cannot be read.
    pub(super) read: Result<(u64, HeaderPage), String>,
}

impl SegmentFile {
    pub(super) fn header(&self) -> Option<SegmentHeader> {
        self.read.as_ref().ok().and_then(|(_, page)| page.header().ok())
    }

    /// True if the file is readable but both header copies are damaged.
    pub(super) fn has_lost_header(&self) -> bool {
        let page = self.read.as_ref().map(|(_, page)| page.header());
        page == Ok(Err(HeaderError::Damaged))
    }

    pub(super) fn file_bytes(&self) -> u64 {
        self.read.as_ref().map_or(0, |(bytes, _)| *bytes)
    }
}

/// Returns the segments ordered by first lsn, and the invalid names that end in `.wal`.
pub(super) fn list_segments<S: Storage>(storage: &S) -> io::Result<(Vec<SegmentFile>, Vec<String>)> {
    let mut segments = Vec::new();
    let mut misnamed = Vec::new();
    for name in storage.list(Dir::Wal)? {
        let Some(first) = parse_segment_name(&name) else {
            if name.ends_with(".wal") {
                misnamed.push(name);
            }
            continue;
        };
        let read = storage
            .open(Dir::Wal, &name)
            .and_then(|file| Ok((file.len()?, HeaderPage::read(&file)?)))
            .map_err(|error| error.to_string());
        segments.push(SegmentFile { name, first, read });
    }
    segments.sort_by_key(|segment| segment.first);
    Ok((segments, misnamed))
}

/// Whether only zeros follow the header page of a segment.
pub(super) fn is_blank<S: Storage>(storage: &S, name: &str) -> io::Result<bool> {
    durable::is_zero_from(&storage.open(Dir::Wal, name)?, SEGMENT_HEADER_BYTES as u64)
}

/// Whether the directory is empty or its creation was interrupted. It then has no snapshots or result files, at most
/// an empty segment of lsn 0, and no control file other than that of a replica before its first copy.
pub(super) fn is_new<S: Storage>(
    storage: &S,
    control: &ControlStatus,
    segments: &[SegmentFile],
    has_data: bool,
) -> io::Result<bool> {
    let has_no_log = matches!(control, ControlStatus::Missing) || control.awaited_primary().is_some();
    if !has_no_log || has_data {
        return Ok(false);
    }
    match segments {
        [] => Ok(true),
        [only] if only.first == Lsn::ZERO => is_blank(storage, &only.name),
        _ => Ok(false),
    }
}

/// The expected node and cluster ids: from the control file, or else from the newest valid segment header.
pub(super) fn identity(control: &ControlStatus, segments: &[SegmentFile]) -> Option<(NodeId, ClusterId)> {
    match control {
        ControlStatus::Valid(control) => Some((control.node, control.cluster)),
        _ => segments
            .iter()
            .rev()
            .find_map(|segment| segment.header())
            .map(|header| (header.node, header.cluster)),
    }
}

/// The start lsn of a snapshot that a scan must not use, and the warning that says why.
pub(super) type Exclusion = (Lsn, Verdict, &'static str);

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// The base snapshot.
    pub(super) used: Option<Snapshot>,
    /// The other snapshots that were fully read and are valid.
    pub(super) others: Vec<Snapshot>,
    pub(super) findings: Vec<Finding>,
}

impl Snapshots {
    /// The lsn at which replay starts.
    pub(super) fn start_lsn(&self) -> Lsn {
        self.used.as_ref().map_or(Lsn::ZERO, |used| used.header.start_lsn)
    }
}

/// Selects the newest valid snapshot, and leaves exactly its items in the sink.
///
/// Older snapshots are fully read if `all` is set. Otherwise only their headers are checked.
pub(super) fn read_snapshots<S: Storage>(
    storage: &S,
    starts: &[Lsn],
    excluded: &[Exclusion],
    cluster: Option<ClusterId>,
    all: bool,
    sink: &mut dyn Sink,
) -> Snapshots {
    let mut result = Snapshots::default();
    for start in starts.iter().rev() {
        let name = idem_protocol::wal::snapshot_name(*start);
        if let Some((_, fault, message)) = excluded.iter().find(|(excluded, ..)| excluded == start) {
            result.findings.push(
                Finding::new(FindingKind::Warning(*fault), *message)
                    .at(Dir::Snap, &name, 0)
                    .lsn(*start),
            );
            continue;
        }
        let read = if result.used.is_none() {
            let read = snapshot::read(storage, &name, cluster, &mut |raw, record| {
                sink.snapshot_item(raw, record)
            });
            if read.is_err() {
                sink.reset();
            }
            read.map(Some)
        } else if all {
            snapshot::read(storage, &name, cluster, &mut |_, _| {}).map(Some)
        } else {
            snapshot::read_header(storage, &name).and_then(|header| match cluster {
                Some(cluster) if cluster != header.cluster => {
                    Err(SnapshotProblem::OtherCluster(header.cluster))
                }
                _ => Ok(None),
            })
        };
        match read {
            Ok(None) => {}
            Ok(Some(snapshot)) if result.used.is_none() => result.used = Some(snapshot),
            Ok(Some(snapshot)) => result.others.push(snapshot),
            Err(problem) => result
                .findings
                .push(snapshot_finding(&name, &problem).lsn(*start)),
        }
    }
    result
}

fn snapshot_finding(name: &str, problem: &SnapshotProblem) -> Finding {
    let (kind, offset, crcs) = match *problem {
        SnapshotProblem::Damaged { offset, crcs, .. } => (FindingKind::Warning(Verdict::Rot), offset, crcs),
        SnapshotProblem::Unreadable { offset, .. } => (FindingKind::Warning(Verdict::IoError), offset, None),
        SnapshotProblem::OtherFormat(_) | SnapshotProblem::OtherCluster(_) => {
            (FindingKind::Row(Row::Foreign), 0, None)
        }
    };
    Finding::new(kind, format!("snapshot cannot be used: {problem}"))
        .at(Dir::Snap, name, offset)
        .crcs(crcs)
}
