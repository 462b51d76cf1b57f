//! Splits one frame at a time into events, and drops the events outside the requested range.

use std::collections::VecDeque;
use std::ops::Range;

use idem_protocol::wal::{
    BodyError, FRAME_HEADER_BYTES, FrameHeader, Opcode, RawRecord, Record, RecordError, scan,
};
use idem_protocol::{Epoch, Lsn};
use idem_wal::reader::{Frame, Salvaged, salvage};

use super::event::{Cause, Entry, Event, FrameInfo, Gap};
use crate::terminal::exit::{Context, Result};

enum Item {
    Frame(FrameHeader),
    /// The record's offset in the payload, and its epoch.
    Record(usize, Epoch),
    Gap(Box<Gap>),
}

/// The events of the current frame that the caller has not taken yet.
#[derive(Default)]
pub(super) struct Queue {
    /// The lsns still wanted. The start advances, so overlapping segments cannot yield a record twice.
    pub(super) range: Range<Lsn>,
    pub(super) epoch: Epoch,
    pub(super) file: String,
    pub(super) payload: Vec<u8>,
    /// No further frames will be read.
    pub(super) finished: bool,
    frame_offset: u64,
    items: VecDeque<Item>,
}

impl Queue {
    pub(super) fn new(range: Range<Lsn>) -> Queue {
        Queue {
            range,
            file: "wal".to_owned(),
            ..Queue::default()
        }
    }

    /// Copies a frame out of the reader's buffer.
    pub(super) fn load(&mut self, file: String, frame: &Frame<'_>) -> Result<()> {
        self.payload.clear();
        self.payload
            .try_reserve_exact(frame.payload.len())
            .context(&file)?;
        self.payload.extend_from_slice(frame.payload);
        self.file = file;
        self.frame_offset = frame.offset;
        Ok(())
    }

    /// Queues the loaded frame and its records. A damaged frame yields its valid records with gaps between them.
    pub(super) fn push_frame(&mut self, header: FrameHeader, damaged: bool) {
        if self.overlaps(header.lsn, header.end()) {
            self.items.push_back(Item::Frame(header));
        }
        let payload = std::mem::take(&mut self.payload);
        if damaged {
            salvage(&header, &payload).for_each(|piece| self.push_salvaged(piece));
        } else {
            scan::records(&payload).for_each(|(at, raw)| self.push_record(at, &raw));
        }
        self.payload = payload;
    }

    fn push_salvaged(&mut self, piece: Salvaged<'_>) {
        match piece {
            Salvaged::Record(at, raw) => self.push_record(at, &raw),
            Salvaged::Damaged(range) => {
                let offset = self.file_offset(range.offset);
                let mut gap = Gap::new(Cause::Corrupt, &self.file, offset, range.from, "corrupt record");
                if let Some(RecordError::Crc { expected, found }) = range.error {
                    gap.crcs = Some((expected, found));
                }
                self.push_gap(gap.up_to(range.to));
            }
        }
    }

    fn push_record(&mut self, at: usize, raw: &RawRecord<'_>) {
        if raw.opcode == Opcode::EpochStart.to_byte()
            && let Ok(Record::EpochStart { epoch, .. }) = raw.decode()
        {
            self.epoch = epoch;
        }
        if self.range.contains(&raw.lsn) {
            self.items.push_back(Item::Record(at, self.epoch));
            self.range.start = raw.end();
        }
    }

    /// Queues a gap if it overlaps the requested range.
    pub(super) fn push_gap(&mut self, gap: Gap) {
        if self.overlaps(gap.from, gap.to) {
            self.push_gap_unfiltered(gap);
        }
    }

    pub(super) fn push_gap_unfiltered(&mut self, gap: Gap) {
        self.finished |= gap.cause == Cause::Foreign;
        self.items.push_back(Item::Gap(Box::new(gap)));
    }

    fn overlaps(&self, from: Lsn, to: Option<Lsn>) -> bool {
        from < self.range.end && (from >= self.range.start || to.is_none_or(|to| to > self.range.start))
    }

    fn file_offset(&self, payload_offset: usize) -> u64 {
        self.frame_offset + (FRAME_HEADER_BYTES + payload_offset) as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Drops the next event if it is a frame.
    pub(super) fn skip_frame(&mut self) -> bool {
        self.items
            .pop_front_if(|item| matches!(item, Item::Frame(_)))
            .is_some()
    }

    pub(super) fn pop(&mut self) -> Option<Event<'_>> {
        let file = &self.file;
        let (at, epoch) = match self.items.pop_front()? {
            Item::Record(at, epoch) => (at, epoch),
            Item::Gap(gap) => return Some(Event::Gap(*gap)),
            Item::Frame(header) => {
                return Some(Event::Frame(FrameInfo {
                    file,
                    offset: self.frame_offset,
                    header,
                }));
            }
        };
        let offset = self.file_offset(at);
        let (_, raw) = scan::records(&self.payload[at..])
            .next()
            .expect("a valid record was queued");
        let gap = |cause, error: BodyError| Gap::new(cause, file, offset, raw.lsn, error.to_string());
        Some(match raw.decode() {
            Ok(record) => Event::Record(Entry {
                file,
                offset,
                epoch,
                raw,
                record,
            }),
            Err(error @ BodyError::UnknownOpcode(_)) => {
                self.items.clear();
                self.finished = true;
                Event::Gap(gap(Cause::Foreign, error))
            }
            Err(error) => Event::Gap(gap(Cause::Corrupt, error).up_to(raw.end())),
        })
    }
}
