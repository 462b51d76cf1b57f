//! The result of [`verify_log`](super::verify_log): the verdict, the findings and the end of the log.

use std::collections::BTreeMap;

use idem_protocol::control::Control;
use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::wal::Salt;
use idem_protocol::{Epoch, HistoryEntry, Lsn, UnixMs};

use super::cases::Row;
use super::tail::TailImage;
use crate::reader::Snapshot;
use crate::storage::Dir;

/// The condition of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// There is no log yet: the directory is empty, or its creation was interrupted.
    New,
    /// The log is complete.
    Clean,
    /// The log ends in invalid bytes, and no evidence shows that they were ever synced. A start truncates them.
    TornTail,
    /// Data that was durable is damaged or missing.
    Rot,
    /// A file is missing or too short.
    Hole,
    /// A file belongs to another node or cluster, or has another format.
    Foreign,
    /// Checksums are valid, but the contents contradict each other: a software bug, or files from different copies.
    Bug,
    /// A read failed.
    IoError,
}

impl Verdict {
    /// The word that tools print.
    pub const fn word(self) -> &'static str {
        match self {
            Verdict::New => "NEW",
            Verdict::Clean => "CLEAN",
            Verdict::TornTail => "TORN_TAIL",
            Verdict::Rot => "ROT",
            Verdict::Hole => "HOLE",
            Verdict::Foreign => "FOREIGN",
            Verdict::Bug => "BUG",
            Verdict::IoError => "IO_ERROR",
        }
    }

    /// True if the verdict allows the server to start.
    pub const fn starts(self) -> bool {
        matches!(self, Verdict::New | Verdict::Clean | Verdict::TornTail)
    }
}

impl From<Row> for Verdict {
    fn from(row: Row) -> Self {
        match row {
            Row::New => Verdict::New,
            Row::ReadFailed => Verdict::IoError,
            Row::Foreign => Verdict::Foreign,
            Row::Incomplete => Verdict::Hole,
            Row::Contradictory => Verdict::Bug,
            Row::DurableDataLost => Verdict::Rot,
            Row::FramesAfterEnd | Row::JunkAfterShutdown | Row::JunkWithoutShutdown => Verdict::TornTail,
            Row::IntactAfterShutdown | Row::IntactWithoutShutdown => Verdict::Clean,
        }
    }
}

/// How a finding affects the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FindingKind {
    /// A reason for this row, whether or not it became the verdict.
    Row(Row),
    /// Does not affect the verdict. Examples: a damaged second snapshot, or one damaged header copy.
    ///
    /// It has the verdict that describes such a fault, for a check that demands more than a start does.
    Warning(Verdict),
}

/// A position in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The directory.
    pub dir: Dir,
    /// The file's name; empty for the directory itself.
    pub name: String,
    /// Offset in the file.
    pub offset: u64,
}

/// One problem in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How the finding affects the verdict.
    pub kind: FindingKind,
    /// A description for the operator.
    pub message: String,
    /// The affected file and offset.
    pub location: Option<Location>,
    /// The position in the log.
    pub lsn: Option<Lsn>,
    /// The lsn up to which the evidence proves durability.
    pub known_durable_lsn: Option<Lsn>,
    /// The stored CRC, and the CRC computed from the data.
    pub crcs: Option<(u32, u32)>,
    /// See [`LogReport::is_truncated`].
    pub(super) is_truncation: bool,
}

impl Finding {
    pub(crate) fn new(kind: FindingKind, message: impl Into<String>) -> Self {
        Finding {
            kind,
            message: message.into(),
            location: None,
            lsn: None,
            known_durable_lsn: None,
            crcs: None,
            is_truncation: false,
        }
    }

    /// A finding that makes `row` apply.
    pub fn reason(row: Row, message: impl Into<String>) -> Self {
        Finding::new(FindingKind::Row(row), message)
    }

    /// Adds the location.
    #[must_use]
    pub fn at(mut self, dir: Dir, name: &str, offset: u64) -> Self {
        self.location = Some(Location {
            dir,
            name: name.to_owned(),
            offset,
        });
        self
    }

    pub(crate) fn lsn(mut self, lsn: Lsn) -> Self {
        self.lsn = Some(lsn);
        self
    }

    pub(crate) fn crcs(mut self, crcs: Option<(u32, u32)>) -> Self {
        self.crcs = crcs;
        self
    }
}

/// Statistics of a scanned segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The file name.
    pub name: String,
    /// The first lsn.
    pub first: Lsn,
    /// The end lsn of the last valid frame.
    pub end: Lsn,
    /// The number of valid frames, excluding proof frames.
    pub frames: u64,
    /// The number of proof frames.
    pub proofs: u64,
    /// The number of records.
    pub records: u64,
    /// The file length.
    pub file_bytes: u64,
    /// The file offset after the last valid frame.
    pub used_bytes: u64,
}

/// The position L, and the state that a writer needs to append there.
#[derive(Clone, Debug)]
pub struct LogEnd {
    /// The file name of the segment.
    pub segment: String,
    /// The first lsn of the segment.
    pub segment_first: Lsn,
    /// The salt of the segment.
    pub salt: Salt,
    /// The file length of the segment.
    pub segment_bytes: u64,
    /// The offset of L.
    pub offset: u64,
    /// CRC of the segment's record bytes up to L.
    pub segment_crc: u32,
    /// True when the last valid frame before L is a proof frame.
    pub ends_with_proof: bool,
    /// CRC of the record that ends at L, 0 at lsn 0.
    pub last_record_crc: u32,
    /// The epoch of the last EpochStart below L.
    pub epoch: Epoch,
    /// The highest lsn that any evidence proves durable, including the synced marks before L.
    pub known_durable_lsn: Lsn,
    /// Live directories only: the number of records above `known_durable_lsn`.
    pub(crate) unsynced_records: u64,
    /// Live directories only: the time of the newest record below `known_durable_lsn`.
    pub(crate) synced_time: UnixMs,
    /// The bytes that a start rewrites. Present only with `retain_tail`.
    pub(crate) tail: Option<TailImage>,
}

/// The verdict on a data directory, with its details.
#[derive(Clone, Debug)]
pub struct LogReport {
    /// The verdict of `row`.
    pub verdict: Verdict,
    /// The first row of the recovery table that applies.
    pub row: Row,
    /// A server is writing the directory. The verdict covers the log only up to `end_lsn`.
    pub live: bool,
    /// lsn(L), or the known durable lsn if `live`.
    pub end_lsn: Lsn,
    /// The time of the newest record below `end_lsn`, or of the snapshot when it ends there; 0 when it is not known.
    pub log_time: UnixMs,
    /// The number of records in the valid frames that were scanned.
    pub records: u64,
    /// The names of the segments that lie wholly below the snapshot, oldest first.
    pub skipped_segments: Vec<String>,
    /// The names of the required segments that the scan did not reach or could not read, oldest first.
    pub unread_segments: Vec<String>,
    /// All findings, with the reasons for `row` first.
    pub findings: Vec<Finding>,
    /// The scanned segments.
    pub segments: Vec<SegmentSummary>,
    /// The control file, when it could be read.
    pub control: Option<Control>,
    /// With the verdict NEW: the primary that the directory [was prepared](super::prepare_replica) to copy, as `HOST:PORT`.
    pub awaited_primary: Option<String>,
    /// The base snapshot, from which recovery starts.
    pub snapshot: Option<Snapshot>,
    /// EpochStart records that were read, in order.
    pub epochs: Vec<HistoryEntry>,
    /// The position L. `None` for a new directory, or if the scan failed before reaching it.
    pub end: Option<LogEnd>,
    /// The name of an uninitialized newest segment. The verdict ignores it, and a start moves it aside.
    pub(crate) uninitialized: Option<String>,
    /// The end of each DropFile record.
    pub(super) dropped: BTreeMap<FileId, Lsn>,
    /// The lsn below which no failover can truncate the log, and the time of the last scanned record below it.
    pub(super) committed: (Lsn, UnixMs),
}

impl LogReport {
    /// The files of the base snapshot that have neither expired nor been dropped at the log's end.
    pub fn live_files(&self) -> Vec<ListedFile> {
        self.files_live_at(self.end_lsn, self.log_time).copied().collect()
    }

    pub(super) fn files_live_at(&self, lsn: Lsn, time: UnixMs) -> impl Iterator<Item = &ListedFile> {
        let listed = self.snapshot.iter().flat_map(|base| &base.files);
        listed.filter(move |file| {
            !file.last_deadline.has_expired(time) && self.dropped.get(&file.id).is_none_or(|end| *end > lsn)
        })
    }

    /// Whether the newest segment file was truncated. The true end of the log is then unknown.
    pub fn is_truncated(&self) -> bool {
        self.findings.iter().any(|finding| finding.is_truncation)
    }

    /// Whether the truncation is the only reason to refuse the log. It then reaches every lsn that is known to be durable.
    pub fn is_only_truncated(&self) -> bool {
        self.is_truncated() && self.refusals().all(|finding| finding.is_truncation)
    }

    /// The findings that would each make the server refuse the log. Those that caused the verdict come first.
    pub fn refusals(&self) -> impl Iterator<Item = &Finding> {
        let findings = self.findings.iter();
        findings.filter(|finding| matches!(finding.kind, FindingKind::Row(row) if row.refuses()))
    }

    /// The letter of the row.
    pub fn letter(&self) -> char {
        self.row.letter()
    }

    /// The findings that caused the verdict.
    pub fn reasons(&self) -> impl Iterator<Item = &Finding> {
        self.findings
            .iter()
            .filter(|finding| finding.kind == FindingKind::Row(self.row))
    }
}
