//! Consistency checks on file names and headers. They run before any frame is read.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::SEGMENT_HEADER_BYTES;

use super::state::{Scan, SnapshotEnd};
use crate::control::CONTROL_NAME;
use crate::reader::Snapshot;
use crate::recovery::cases::Row;
use crate::recovery::inventory::{self, ControlStatus, SegmentFile, Snapshots};
use crate::recovery::report::{Finding, FindingKind, Verdict};
use crate::storage::{Dir, Storage};

impl<S: Storage> Scan<'_, S> {
    pub(super) fn check_control(&mut self, found: &ControlStatus) {
        let (row, problem) = match found {
            ControlStatus::Valid(_) => return,
            ControlStatus::Missing => (Row::Incomplete, "is missing".to_owned()),
            ControlStatus::Damaged => (Row::Incomplete, "is damaged in both copies".to_owned()),
            ControlStatus::OtherFormat(format) => (Row::Foreign, format!("has {format}")),
            ControlStatus::Unreadable(error) => (Row::ReadFailed, format!("cannot be read: {error}")),
        };
        self.note(Finding::reason(row, format!("the control file {problem}")).at(Dir::Root, CONTROL_NAME, 0));
    }

    pub(super) fn check_headers(
        &mut self,
        segments: &[SegmentFile],
        identity: Option<(idem_protocol::NodeId, idem_protocol::ClusterId)>,
    ) {
        for segment in segments {
            let Ok((_, page)) = &segment.read else { continue };
            match page.header() {
                Err(idem_protocol::wal::HeaderError::Damaged) => {}
                Err(format) => {
                    let message = format!("the segment has {format}");
                    let finding = Finding::reason(Row::Foreign, message);
                    self.note(finding.at(Dir::Wal, &segment.name, 0));
                }
                Ok(header) => {
                    if let Some((node, cluster)) = identity
                        && (header.node, header.cluster) != (node, cluster)
                    {
                        let message = format!(
                            "the segment belongs to node {} of cluster {}, the directory to node {node} of cluster {cluster}",
                            header.node, header.cluster
                        );
                        let finding = Finding::reason(Row::Foreign, message);
                        self.note(finding.at(Dir::Wal, &segment.name, 0));
                    }
                    if page.has_bad_copy() {
                        let finding = Finding::new(
                            FindingKind::Warning(Verdict::Rot),
                            "only one copy of the segment header is valid",
                        );
                        self.findings.push(finding.at(Dir::Wal, &segment.name, 0));
                    }
                }
            }
        }
    }

    /// Handles a newest segment without a valid header copy.
    ///
    /// If only zeros follow the header page, the segment is uninitialized: it is removed from `segments` and
    /// its name is returned. Otherwise its header was destroyed, and durable data is lost.
    pub(super) fn take_uninitialized(
        &mut self,
        segments: &mut Vec<SegmentFile>,
    ) -> Result<Option<String>, (String, io::Error)> {
        let Some(newest) = segments.last() else {
            return Ok(None);
        };
        if !newest.has_lost_header() {
            return Ok(None);
        }
        let name = newest.name.clone();
        let zero = inventory::is_blank(self.storage, &name);
        if zero.map_err(|error| (name.clone(), error))? {
            let finding = Finding::new(
                FindingKind::Warning(Verdict::TornTail),
                "the newest segment is uninitialized and holds no records",
            );
            self.findings.push(finding.at(Dir::Wal, &name, 0));
            segments.pop();
            return Ok(Some(name));
        }
        self.evidence.header_lost = true;
        let message = "the newest segment holds data, but both copies of its header are damaged";
        let finding = header_lost(newest, message);
        self.findings.push(finding);
        Ok(None)
    }

    pub(super) fn check_newest(&mut self, found: &ControlStatus, segments: &[SegmentFile]) {
        let ControlStatus::Valid(control) = found else {
            return;
        };
        let Some(named) = control.newest_segment else {
            return;
        };
        let newest = segments.last();
        if newest.is_none_or(|newest| newest.first < named) {
            let name = idem_protocol::wal::segment_name(named);
            let finding = Finding::reason(
                Row::Incomplete,
                "the segment that the control file names is missing",
            );
            self.note(finding.at(Dir::Wal, &name, 0).lsn(named));
        }
    }

    pub(super) fn check_chain(&mut self, segments: &[SegmentFile], start: Lsn) {
        let missing = |message: String, name: &str, lsn: Lsn| {
            Finding::reason(Row::Incomplete, message)
                .at(Dir::Wal, name, 0)
                .lsn(lsn)
        };
        if segments[0].first > start {
            let message = format!(
                "log lsn {start} to {} is missing before this segment, and no usable snapshot covers it",
                segments[0].first
            );
            self.note(missing(message, &segments[0].name, start));
        }
        for (index, segment) in segments.iter().enumerate() {
            let bytes = segment.file_bytes();
            let header = segment.header();
            // No evidence flag is needed: reading stops at or before this segment, which has a successor, so
            // `DurableDataLost` applies. `take_uninitialized` has already reported the newest segment.
            if segment.has_lost_header() && index + 1 < segments.len() {
                let message = "both copies of the segment header (offsets 0 and 2048) are damaged; the log cannot be read from here on";
                self.findings.push(header_lost(segment, message));
            }
            let Some(header) = header else { continue };
            if header.first_lsn != segment.first {
                let message = format!(
                    "the file name does not match first lsn {} in the header",
                    header.first_lsn
                );
                self.note(missing(message, &segment.name, header.first_lsn));
            }
            if bytes < SEGMENT_HEADER_BYTES as u64 {
                self.note(missing(
                    format!("the segment has only {bytes} bytes"),
                    &segment.name,
                    segment.first,
                ));
            }
            if let Some(predecessor) = header.predecessor
                && predecessor.end_lsn != header.first_lsn
            {
                let message = "the predecessor's end lsn in the header differs from the segment's first lsn";
                self.note(Finding::reason(Row::Contradictory, message).at(Dir::Wal, &segment.name, 80));
            }
            if index == 0 {
                continue;
            }
            let before = &segments[index - 1];
            match header.predecessor {
                Some(predecessor) if predecessor.first_lsn == before.first => {
                    let needed =
                        SEGMENT_HEADER_BYTES as u64 + predecessor.end_lsn.bytes_since(predecessor.first_lsn);
                    if before.read.is_ok() && before.file_bytes() < needed {
                        let message = format!(
                            "the segment has {} bytes, but its records need {needed}",
                            before.file_bytes()
                        );
                        self.note(missing(message, &before.name, before.first));
                    }
                }
                named => {
                    let lsn = named.map_or(Lsn::ZERO, |predecessor| predecessor.first_lsn);
                    let message = format!("the segment before {} is missing", segment.name);
                    self.note(missing(message, &idem_protocol::wal::segment_name(lsn), lsn));
                }
            }
        }
    }

    /// Warns about gaps among the segments below the base snapshot, using only their headers. The last element of
    /// `segments` is the first segment that the scan reads.
    pub(super) fn check_skipped(&mut self, segments: &[SegmentFile]) {
        let below = segments.len().saturating_sub(1);
        self.skipped
            .extend(segments[..below].iter().map(|segment| segment.name.clone()));
        for pair in segments.windows(2) {
            let [before, segment] = pair else { continue };
            let named = segment.header().and_then(|header| header.predecessor);
            if named.is_some_and(|predecessor| predecessor.first_lsn != before.first) {
                let message = format!(
                    "a segment between {} and this one is missing; recovery from an older snapshot would need it",
                    before.name
                );
                let finding = Finding::new(FindingKind::Warning(Verdict::Hole), message);
                self.findings
                    .push(finding.at(Dir::Wal, &segment.name, 0).lsn(segment.first));
            }
        }
    }

    /// Records the CRC that each valid snapshot expects of the record at its end lsn.
    pub(super) fn expect_ends(&mut self, snapshots: &Snapshots, first: &SegmentFile) {
        let header_epoch = first.header().map(|header| header.epoch);
        let mut expect = |snapshot: &Snapshot, used: bool| {
            let trailer = &snapshot.trailer;
            // If the snapshot ends where the first segment starts, its last record is not read. The epoch in the
            // segment header is compared instead.
            let matches_log = trailer.end_lsn < first.first
                || trailer.end_lsn == first.first
                    && (trailer.end_lsn == Lsn::ZERO
                        || header_epoch.is_none_or(|epoch| epoch == trailer.epoch));
            self.ends.push(SnapshotEnd {
                start: snapshot.header.start_lsn,
                end: trailer.end_lsn,
                crc: trailer.end_crc,
                used,
                matches_log,
            });
        };
        if let Some(used) = &snapshots.used {
            expect(used, true);
            if used.trailer.end_lsn == first.first {
                self.last_record_crc = used.trailer.end_crc;
            }
            self.base = Some((used.trailer.end_lsn, used.trailer.log_time));
        }
        snapshots.others.iter().for_each(|other| expect(other, false));
    }
}

/// The finding for a segment whose header copies are both damaged.
fn header_lost(segment: &SegmentFile, message: &str) -> Finding {
    Finding::reason(Row::DurableDataLost, message)
        .at(Dir::Wal, &segment.name, 0)
        .lsn(segment.first)
        .crcs(segment.read.as_ref().ok().and_then(|(_, page)| page.crcs))
}
