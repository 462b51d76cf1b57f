//! Tells a torn write from lost data, by comparing L with the durability evidence.
//!
//! Invalid bytes at L look the same in both cases. But a start must truncate a write that a crash has interrupted, or every
//! crash would need an operator. And it must refuse a log that has lost synced records, because their operations could run
//! again. The bytes cannot decide, so the scan looks for intact data that the server writes only after a sync:
//!
//! | evidence | proves durability up to | because the server |
//! |---|---|---|
//! | a frame header after L | its synced mark | puts there only what an earlier sync has covered |
//! | a later segment | the end of L's segment | syncs a segment before it creates the successor |
//! | a valid snapshot | its end lsn | syncs the log that far before it publishes the snapshot |
//! | an epoch in the control file | its first lsn | syncs the EpochStart first |
//! | the clean mark | the mark | stores it after the last sync of a shutdown |
//! | the committed floor | the floor | raises it about once a second, and only to an lsn that it has synced |
//!
//! If any evidence lies beyond L, durable data is lost. A frame after L does not prove that by its mere presence, because a
//! power loss can store later pages without earlier ones. Only its mark counts, and it counts even if the frame's records
//! are damaged. The exception is a frame after L that begins at lsn(L). The bytes before it held no record, so they were a
//! proof frame, and the writer syncs a proof frame before it writes the next frame.
//!
//! The evidence always lags: nothing proves the sync of the last group until another frame follows. An idle server
//! therefore appends a proof frame. But that frame is in the same file as the records, so a program that overwrites the
//! end of the file removes both. The committed floor is in another file, and lags by about a second. Damage can thus pass
//! for a torn write only if it is confined to the records of the last second before a crash, and also hits their evidence.
//!
//! A crash never shortens a segment, because the server syncs the whole length before it writes the first frame. A file
//! that ends too early is therefore refused even without evidence of a loss, unless the clean mark shows where the log ended.
//!
//! The cost is that each scan reads the rest of L's segment, which is mostly zeros.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::control::Control;
use idem_protocol::wal::{FRAME_HEADER_BYTES, FrameHeader};

use super::state::{Scan, ScanEnd};
use crate::control::CONTROL_NAME;
use crate::reader::{FrameError, Search, SegmentReader};
use crate::recovery::cases::{CleanMark, Row};
use crate::recovery::inventory::Snapshots;
use crate::recovery::report::{Finding, LogEnd};
use crate::recovery::tail::TailImage;
use crate::storage::durable::is_zero;
use crate::storage::{Dir, Storage, StorageFile};

impl<S: Storage> Scan<'_, S> {
    /// Refuses a newest segment that another program has truncated. Call it after the evidence is collected.
    ///
    /// Healthy segments differ in length, so the length alone says nothing. But the server leaves room for a proof frame
    /// after every group, and only a proof frame can therefore end a file. Even that end is too early if records are lost.
    fn check_length(&mut self, reached: &ScanEnd<S>) {
        let Some(reader) = &reached.reader else { return };
        let is_at_file_end = reader.file_bytes().saturating_sub(reached.offset) < FRAME_HEADER_BYTES as u64;
        let may_end_here = reached.ends_with_proof && !self.evidence.durable_beyond_end;
        let ends_in_frame = matches!(reached.stop, Some(FrameError::PayloadOutsideFile(_)));
        let is_truncated = ends_in_frame || (is_at_file_end && !may_end_here);
        if is_truncated && self.evidence.clean != CleanMark::At {
            let message = "the newest segment is truncated; later records may be missing";
            let mut finding = Finding::reason(Row::Incomplete, message);
            finding.is_truncation = true;
            self.note(
                finding
                    .at(Dir::Wal, &reached.segment.name, reader.file_bytes())
                    .lsn(reached.lsn),
            );
        }
    }

    pub(super) fn collect_evidence(
        &mut self,
        mut reached: ScanEnd<S>,
        snapshots: &Snapshots,
        control: Option<&Control>,
    ) -> Option<LogEnd> {
        self.evidence.has_successor = !reached.is_newest;
        // With `lost_next`, this segment is intact, and the next one already has a finding.
        if !reached.is_newest && reached.lost_next.is_none() {
            let what = describe(&reached.stop);
            self.reason_at(
                &reached,
                Row::DurableDataLost,
                format!("the valid log ends here although a later segment exists: {what}"),
            );
        }
        if let Some(FrameError::LsnGap(header)) = reached.stop {
            self.evidence.impossible = true;
            let message = format!(
                "found a frame of lsn {}, expected lsn {}",
                header.lsn, reached.lsn
            );
            self.reason_at(&reached, Row::Contradictory, message);
        }
        let mut tail = reached.tail.take();
        let mut proofs: Vec<(Lsn, String)> = Vec::new();
        if let Some(reader) = reached.reader.as_mut() {
            match search_after_end(reader, tail.as_mut()) {
                Ok(after) => proofs.extend(self.note_after_end(&reached, after)),
                Err(error) => {
                    self.read_failed("the rest of a segment", Dir::Wal, &reached.segment.name, &error)
                }
            }
        }
        for snapshot in snapshots.used.iter().chain(&snapshots.others) {
            proofs.push((
                snapshot.trailer.end_lsn,
                format!("the end of snap/{}", snapshot.name),
            ));
        }
        if let Some(control) = control {
            proofs.extend(control.history.iter().map(|entry| {
                let source = format!("the first lsn of epoch {} in control", entry.epoch.number);
                (entry.first_lsn, source)
            }));
            proofs.push((control.committed, "the committed floor in control".to_owned()));
            proofs.extend(self.note_clean_mark(control.clean_end, reached.lsn));
        }
        let mut known_durable_lsn = self.mark;
        if let Some((lsn, source)) = proofs.into_iter().max_by_key(|(lsn, _)| *lsn) {
            known_durable_lsn = known_durable_lsn.max(lsn);
            if lsn > reached.lsn {
                self.note_lost_data(&reached, lsn, &source);
            }
        }
        if reached.is_newest {
            self.check_length(&reached);
        }
        self.log_end(reached, tail, known_durable_lsn)
    }

    /// Records that `source` proves durability up to `durable_lsn`, which is beyond L.
    fn note_lost_data(&mut self, reached: &ScanEnd<S>, durable_lsn: Lsn, source: &str) {
        self.evidence.durable_beyond_end = true;
        let cause = match reached.lost_next {
            Some(_) => "the header of the next segment is damaged".to_owned(),
            None => describe(&reached.stop),
        };
        let message = format!(
            "the valid log ends at lsn {} ({cause}), but {source} proves that it was durable up to lsn {durable_lsn}",
            reached.lsn
        );
        let reason = self.reason_at(reached, Row::DurableDataLost, message);
        reason.known_durable_lsn = Some(durable_lsn);
        if let Some(next) = &reached.lost_next {
            *reason = reason.clone().at(Dir::Wal, next, 0);
        }
    }

    /// Adds a reason for `row`, located at L.
    fn reason_at(&mut self, reached: &ScanEnd<S>, row: Row, message: String) -> &mut Finding {
        let finding = Finding::reason(row, message);
        let finding = finding
            .at(Dir::Wal, &reached.segment.name, reached.offset)
            .lsn(reached.lsn)
            .crcs(reached.stop.as_ref().and_then(FrameError::crcs));
        self.findings.push(finding);
        self.findings.last_mut().expect("a finding was pushed")
    }

    /// Records the data found after L. Returns the highest synced mark there and its source.
    fn note_after_end(&mut self, reached: &ScanEnd<S>, after: AfterEnd) -> Option<(Lsn, String)> {
        self.evidence.junk = after.junk;
        self.evidence.frames_after_end = after.first.is_some();
        self.evidence.proof_missing = after.begins_at_end;
        let what = describe(&reached.stop);
        if after.begins_at_end {
            let message = "a proof frame is missing before a later frame that begins at the same lsn";
            self.reason_at(reached, Row::DurableDataLost, message.to_owned());
        }
        match after.first {
            Some(first) => {
                let message = format!(
                    "{what}; valid frame headers follow, the first at offset {}",
                    first.offset
                );
                self.reason_at(reached, Row::FramesAfterEnd, message)
                    .known_durable_lsn = Some(first.header.synced);
            }
            None if after.junk => {
                for row in [Row::JunkAfterShutdown, Row::JunkWithoutShutdown] {
                    self.reason_at(reached, row, format!("{what}; no valid frame header follows"));
                }
            }
            None => {}
        }
        after.highest.map(|highest| {
            let location = Dir::Wal.join(&reached.segment.name);
            (
                highest.header.synced,
                format!("the frame at {location}+{}", highest.offset),
            )
        })
    }

    /// Compares the clean mark with L. Returns the mark as evidence.
    fn note_clean_mark(&mut self, clean: Option<Lsn>, lsn: Lsn) -> Option<(Lsn, String)> {
        let clean = clean?;
        self.evidence.clean = match clean.cmp(&lsn) {
            std::cmp::Ordering::Less => CleanMark::Below,
            std::cmp::Ordering::Equal => CleanMark::At,
            std::cmp::Ordering::Greater => CleanMark::Above,
        };
        if clean < lsn {
            let message = format!("records continue to lsn {lsn} after a clean shutdown at lsn {clean}");
            let finding = Finding::reason(Row::Contradictory, message);
            self.findings
                .push(finding.at(Dir::Root, CONTROL_NAME, 0).lsn(lsn));
        }
        Some((clean, "the clean mark in control".to_owned()))
    }

    fn log_end(
        &self,
        reached: ScanEnd<S>,
        mut tail: Option<TailImage>,
        known_durable_lsn: Lsn,
    ) -> Option<LogEnd> {
        let header = reached.segment.header()?;
        if let Some(tail) = tail.as_mut() {
            tail.drop_below(known_durable_lsn);
        }
        // Snapshots and the control file can prove more than the last synced mark.
        let synced_count = self
            .unsynced
            .partition_point(|frame| frame.end <= known_durable_lsn);
        let synced_time = match synced_count.checked_sub(1) {
            Some(last) => self.unsynced[last].time,
            None => self.synced_time,
        };
        let unsynced = self.unsynced.iter().skip(synced_count);
        Some(LogEnd {
            segment_first: reached.segment.first,
            salt: header.salt,
            segment_bytes: reached.reader.as_ref().map_or(0, SegmentReader::file_bytes),
            segment: reached.segment.name,
            offset: reached.offset,
            segment_crc: reached.segment_crc,
            ends_with_proof: reached.ends_with_proof,
            last_record_crc: self.last_record_crc,
            epoch: self.epoch,
            unsynced_records: unsynced.map(|frame| frame.records).sum(),
            synced_time,
            known_durable_lsn,
            tail,
        })
    }
}

/// Describes why there is no valid frame at L.
fn describe(stop: &Option<FrameError>) -> String {
    match stop {
        None => "no header".to_owned(),
        Some(FrameError::EndOfFile) => "the file ends".to_owned(),
        Some(FrameError::NoHeader) => "no frame header".to_owned(),
        Some(FrameError::PayloadOutsideFile(header)) => {
            format!(
                "a frame of {} bytes extends past the end of the file",
                header.payload_bytes
            )
        }
        Some(FrameError::LsnGap(header)) => format!("a frame of lsn {}", header.lsn),
        // The finding has the two CRCs in separate fields.
        Some(error) if error.crcs().is_some() => "a record has a wrong CRC".to_owned(),
        Some(FrameError::Payload(_, error)) => format!("a frame with a bad record: {error}"),
    }
}

/// A valid frame header after L.
#[derive(Clone, Copy, Debug)]
struct LaterFrame {
    offset: u64,
    header: FrameHeader,
}

/// A constant-size summary of the bytes after L.
#[derive(Clone, Copy, Debug, Default)]
struct AfterEnd {
    /// At least one byte is not zero.
    junk: bool,
    /// The first header. A header at L itself does not count.
    first: Option<LaterFrame>,
    /// The header with the highest synced mark.
    highest: Option<LaterFrame>,
    /// Whether any header has lsn(L).
    begins_at_end: bool,
}

impl AfterEnd {
    fn add(&mut self, frame: LaterFrame, end: Lsn) {
        self.first.get_or_insert(frame);
        self.begins_at_end |= frame.header.lsn == end;
        let known = self.highest.map(|highest| highest.header.synced);
        if known.is_none_or(|known| frame.header.synced > known) {
            self.highest = Some(frame);
        }
    }
}

/// Reads from L to the end of the file, and copies the bytes into `tail` if it is given.
fn search_after_end<F: StorageFile>(
    reader: &mut SegmentReader<F>,
    mut tail: Option<&mut TailImage>,
) -> io::Result<AfterEnd> {
    let mut search = reader.start_search();
    let mut offset = reader.offset();
    let lsn = reader.lsn();
    let mut after = AfterEnd::default();
    loop {
        let chunk = reader.take_raw(Search::CHUNK_BYTES)?;
        if chunk.is_empty() {
            return Ok(after);
        }
        if let Some(tail) = tail.as_deref_mut() {
            tail.push_after(offset, chunk)?;
        }
        if !is_zero(chunk) {
            after.junk = true;
        }
        offset += chunk.len() as u64;
        search.feed(chunk, &mut |offset, header| {
            after.add(LaterFrame { offset, header }, lsn);
            if let Some(tail) = tail.as_deref_mut() {
                tail.note_frame(offset, &header);
            }
        });
    }
}
