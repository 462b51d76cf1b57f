//! The state that the steps of a scan share.

use std::collections::{BTreeMap, VecDeque};

use idem_protocol::results::FileId;
use idem_protocol::{Epoch, HistoryEntry, Lsn, UnixMs};

use crate::reader::{FrameError, SegmentReader};
use crate::recovery::cases::{Evidence, Row};
use crate::recovery::inventory::{Exclusion, SegmentFile};
use crate::recovery::params::VerifyOptions;
use crate::recovery::report::{Finding, FindingKind, SegmentSummary};
use crate::recovery::tail::TailImage;
use crate::storage::{Dir, Storage};

pub(in crate::recovery) struct Scan<'a, S: Storage> {
    pub(super) storage: &'a S,
    pub(super) options: &'a VerifyOptions,
    pub(super) excluded: &'a [Exclusion],
    pub(super) evidence: Evidence,
    pub(super) findings: Vec<Finding>,
    pub(super) segments: Vec<SegmentSummary>,
    pub(super) epochs: Vec<HistoryEntry>,
    pub(super) records: u64,
    /// Segments wholly below the base snapshot.
    pub(super) skipped: Vec<String>,
    /// Segments that the scan has not read yet.
    pub(super) unread: VecDeque<String>,
    /// Live directories only: the frames above the highest synced mark so far.
    pub(super) unsynced: VecDeque<UnsyncedFrame>,
    /// Live directories only: the time of the newest record below that mark.
    pub(super) synced_time: UnixMs,
    /// The end lsn of the last valid frame.
    pub(super) read_to: Lsn,
    pub(super) read_time: UnixMs,
    /// End lsn and time of the base snapshot.
    pub(super) base: Option<(Lsn, UnixMs)>,
    pub(super) epoch: Epoch,
    /// The highest synced mark of a valid frame.
    pub(super) mark: Lsn,
    pub(super) last_record_crc: u32,
    /// The snapshot trailers to compare with the log.
    pub(super) ends: Vec<SnapshotEnd>,
    /// These two fields go into the report.
    pub(super) dropped: BTreeMap<FileId, Lsn>,
    pub(super) committed: (Lsn, UnixMs),
}

pub(super) struct SnapshotEnd {
    pub(super) start: Lsn,
    pub(super) end: Lsn,
    pub(super) crc: u32,
    pub(super) used: bool,
    pub(super) matches_log: bool,
}

/// A frame that no synced mark covers yet.
pub(super) struct UnsyncedFrame {
    pub(super) end: Lsn,
    pub(super) records: u64,
    /// The time of its last record.
    pub(super) time: UnixMs,
}

/// The position L, where reading stopped.
pub(super) struct ScanEnd<S: Storage> {
    pub(super) segment: SegmentFile,
    pub(super) reader: Option<SegmentReader<S::File>>,
    pub(super) offset: u64,
    pub(super) lsn: Lsn,
    pub(super) is_newest: bool,
    pub(super) segment_crc: u32,
    pub(super) ends_with_proof: bool,
    pub(super) stop: Option<FrameError>,
    /// The name of the next segment, if the log is valid up to that segment and its header is destroyed.
    pub(super) lost_next: Option<String>,
    pub(super) tail: Option<TailImage>,
}

impl<'a, S: Storage> Scan<'a, S> {
    pub(in crate::recovery) fn new(
        storage: &'a S,
        options: &'a VerifyOptions,
        excluded: &'a [Exclusion],
    ) -> Self {
        Scan {
            storage,
            options,
            excluded,
            evidence: Evidence::default(),
            findings: Vec::new(),
            segments: Vec::new(),
            epochs: Vec::new(),
            records: 0,
            skipped: Vec::new(),
            unread: VecDeque::new(),
            unsynced: VecDeque::new(),
            synced_time: UnixMs::ZERO,
            read_to: Lsn::ZERO,
            read_time: UnixMs::ZERO,
            base: None,
            epoch: Epoch::default(),
            mark: Lsn::ZERO,
            last_record_crc: 0,
            ends: Vec::new(),
            dropped: BTreeMap::new(),
            committed: (Lsn::MAX, UnixMs::ZERO),
        }
    }

    /// Records a finding. A reason also sets the evidence flag of its row, which must have only one.
    pub(super) fn note(&mut self, finding: Finding) {
        match finding.kind {
            FindingKind::Row(Row::ReadFailed) => self.evidence.read_failed = true,
            FindingKind::Row(Row::Foreign) => self.evidence.foreign = true,
            FindingKind::Row(Row::Incomplete) => self.evidence.incomplete = true,
            FindingKind::Row(Row::Contradictory) => self.evidence.impossible = true,
            FindingKind::Row(row) => unreachable!("row {} has no single flag", row.letter()),
            FindingKind::Warning(_) => {}
        }
        self.findings.push(finding);
    }

    pub(super) fn read_failed(&mut self, what: &str, dir: Dir, name: &str, error: &dyn std::fmt::Display) {
        let finding =
            Finding::reason(Row::ReadFailed, format!("{what} cannot be read: {error}")).at(dir, name, 0);
        // A segment that cannot be opened fails twice: for its header and for its frames.
        if !self.findings.contains(&finding) {
            self.note(finding);
        }
    }
}
