//! Reads the segments frame by frame, up to L.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::{BodyError, Opcode, Predecessor, RawRecord, Record, scan};

use super::state::{Scan, ScanEnd, UnsyncedFrame};
use crate::reader::{Frame, FrameError, FrameStep, SegmentReader};
use crate::recovery::cases::Row;
use crate::recovery::inventory::SegmentFile;
use crate::recovery::report::{Finding, SegmentSummary};
use crate::recovery::sink::{RecordLocation, Sink};
use crate::recovery::tail::TailImage;
use crate::storage::{Dir, Storage};

impl<S: Storage> Scan<'_, S> {
    /// Reads up to L, and passes the records from `start` on to the sink. Returns `None` if a read fails.
    pub(super) fn read_segments(
        &mut self,
        segments: Vec<SegmentFile>,
        start: Lsn,
        sink: &mut dyn Sink,
    ) -> Option<ScanEnd<S>> {
        if let Some(header) = segments[0].header() {
            self.epoch = header.epoch;
        }
        self.unread = segments.iter().map(|segment| segment.name.clone()).collect();
        let mut segments = segments.into_iter().peekable();
        loop {
            let segment = segments.next().expect("the loop returns at the newest segment");
            let next = segments.peek();
            let mut reached = ScanEnd {
                lsn: segment.first,
                segment,
                reader: None,
                offset: 0,
                is_newest: next.is_none(),
                segment_crc: 0,
                ends_with_proof: false,
                stop: None,
                lost_next: None,
                tail: None,
            };
            if let Err(error) = self.read_segment(&mut reached, start, sink) {
                self.read_failed("a segment", Dir::Wal, &reached.segment.name, &error);
                return None;
            }
            let (Some(next), Some(stop)) = (next, reached.stop) else {
                return Some(reached);
            };
            let expected = next.header().and_then(|header| header.predecessor);
            if expected.is_some_and(|expected| self.check_segment_end(&reached, expected)) {
                continue;
            }
            let ends_cleanly = matches!(stop, FrameError::EndOfFile | FrameError::NoHeader);
            if ends_cleanly && next.first == reached.lsn && next.has_lost_header() {
                reached.lost_next = Some(next.name.clone());
            }
            return Some(reached);
        }
    }

    /// Advances `reached` past the valid frames of its segment. Does nothing if the segment has no valid header.
    fn read_segment(&mut self, reached: &mut ScanEnd<S>, start: Lsn, sink: &mut dyn Sink) -> io::Result<()> {
        let segment = &reached.segment;
        if let Err(error) = &segment.read {
            return Err(io::Error::other(error.clone()));
        }
        let Some(header) = segment.header() else {
            return Ok(());
        };
        let mut reader = SegmentReader::new(self.storage.open(Dir::Wal, &segment.name)?, header)?;
        let mut crc = crc32fast::Hasher::new();
        let mut frames = 0;
        let mut proofs = 0;
        let mut records = 0;
        reached.tail = (reached.is_newest && self.options.retain_tail).then(TailImage::default);
        reached.stop = loop {
            let frame = match reader.next_frame()? {
                FrameStep::Frame(frame) => frame,
                FrameStep::Invalid(error) => break Some(error),
            };
            self.visit_frame(&segment.name, &frame, start, sink);
            crc.update(frame.payload);
            reached.ends_with_proof = frame.header.is_proof;
            frames += u64::from(!frame.header.is_proof);
            proofs += u64::from(frame.header.is_proof);
            records += u64::from(frame.header.count);
            if let Some(tail) = &mut reached.tail {
                tail.push_frame(frame.header.lsn, frame.offset, frame.bytes, self.mark)?;
            }
        };
        if let (Some(tail), Some(FrameError::Payload(header, _))) = (&mut reached.tail, &reached.stop) {
            tail.note_frame(reader.offset(), header);
        }
        self.segments.push(SegmentSummary {
            name: segment.name.clone(),
            first: segment.first,
            end: reader.lsn(),
            frames,
            proofs,
            records,
            file_bytes: segment.file_bytes(),
            used_bytes: reader.offset(),
        });
        self.unread.pop_front();
        reached.lsn = reader.lsn();
        reached.offset = reader.offset();
        reached.segment_crc = crc.finalize();
        reached.reader = Some(reader);
        Ok(())
    }

    /// Compares a segment with the header of its successor. Returns true if the log continues in the successor.
    fn check_segment_end(&mut self, reached: &ScanEnd<S>, expected: Predecessor) -> bool {
        let name = &reached.segment.name;
        let lsn = reached.lsn;
        let end = expected.end_lsn;
        if expected.first_lsn != reached.segment.first {
            return false;
        }
        if lsn > end {
            let message = format!("records continue to lsn {lsn}, but the next segment starts at lsn {end}");
            self.note(
                Finding::reason(Row::Contradictory, message)
                    .at(Dir::Wal, name, reached.offset)
                    .lsn(lsn),
            );
        } else if lsn == end && reached.segment_crc != expected.crc {
            self.evidence.successor_crc_differs = true;
            let message = "the records do not match the checksum in the next segment's header";
            let finding = Finding::reason(Row::DurableDataLost, message)
                .at(Dir::Wal, name, 0)
                .lsn(lsn);
            self.findings
                .push(finding.crcs(Some((expected.crc, reached.segment_crc))));
        }
        lsn == end
    }

    fn visit_frame(&mut self, file: &str, frame: &Frame<'_>, start: Lsn, sink: &mut dyn Sink) {
        let header = &frame.header;
        let offset = frame.offset;
        let (mark, previous) = (header.synced, self.mark);
        let mut contradiction = |message: String| {
            self.note(
                Finding::reason(Row::Contradictory, message)
                    .at(Dir::Wal, file, offset)
                    .lsn(header.lsn),
            );
        };
        if mark > header.lsn {
            contradiction(format!("synced mark {mark} is above its own frame"));
        }
        if mark < previous {
            contradiction(format!("the synced mark goes back from {previous} to {mark}"));
        }
        if header.is_proof != (header.count == 0) {
            contradiction("the frame is a proof frame with records or a group without records".into());
        }
        self.mark = previous.max(mark);
        while let Some(frame) = self.unsynced.pop_front_if(|frame| frame.end <= self.mark) {
            self.synced_time = frame.time;
        }
        for (at, raw) in scan::records(frame.payload) {
            let offset = frame.records_at() + at as u64;
            self.visit_record(RecordLocation { file, offset }, &raw, start, sink);
        }
        self.read_to = header.end().unwrap_or(Lsn::MAX);
        if self.options.live {
            self.unsynced.push_back(UnsyncedFrame {
                end: self.read_to,
                records: u64::from(header.count),
                time: self.read_time,
            });
        }
    }

    fn visit_record(&mut self, at: RecordLocation<'_>, raw: &RawRecord<'_>, start: Lsn, sink: &mut dyn Sink) {
        let reason = |row: Row, message: String| {
            Finding::reason(row, message)
                .at(Dir::Wal, at.file, at.offset)
                .lsn(raw.lsn)
        };
        if raw.time < self.read_time {
            let message = format!("the time goes back from {} to {}", self.read_time, raw.time);
            self.note(reason(Row::Contradictory, message));
        }
        self.read_time = self.read_time.max(raw.time);
        if raw.end() <= self.committed.0 {
            self.committed.1 = self.read_time;
        }
        self.records += 1;
        self.last_record_crc = raw.crc;
        for end in self.ends.iter_mut().filter(|end| end.end == raw.end()) {
            end.matches_log = end.crc == raw.crc;
        }
        match raw.decode() {
            Ok(record) => {
                if let Some(entry) = record.history_entry(raw.lsn) {
                    self.epoch = entry.epoch;
                    self.epochs.push(entry);
                }
                if let Record::DropFile { file } = record {
                    self.dropped.insert(file, raw.end());
                }
                if raw.lsn >= start {
                    sink.record(at, raw, &record);
                }
            }
            Err(BodyError::UnknownOpcode(opcode)) => {
                let message = format!("unknown opcode {opcode}: written in a newer format");
                self.note(reason(Row::Foreign, message));
            }
            Err(error) => {
                let kind = Opcode::from_byte(raw.opcode).map_or("record", Opcode::name);
                self.note(reason(
                    Row::Contradictory,
                    format!("{kind} has a malformed body: {error}"),
                ));
            }
        }
    }
}
