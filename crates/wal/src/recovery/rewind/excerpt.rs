//! Copies a range of records into a new segment file. The range may start and end inside a frame.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::{FRAME_ALIGN, FrameHeader, Salt, SegmentHeader, scan};

use crate::reader::{Frame, FrameStep, HeaderPage, SegmentReader};
use crate::segment::NEW_SEGMENT_TEMPORARY;
use crate::storage::durable::{widen, write_all_at, zero_fill};
use crate::storage::{Dir, Storage, StorageFile};

/// Frames are collected up to this size before they are written.
const WRITE_BYTES: usize = 1 << 20;

/// Opens `wal/<name>` at its first frame.
pub(super) fn read_segment<S: Storage>(storage: &S, name: &str) -> io::Result<SegmentReader<S::File>> {
    let file = storage.open(Dir::Wal, name)?;
    let header = HeaderPage::read(&file)?.header().map_err(io::Error::other)?;
    SegmentReader::new(file, header)
}

/// A segment under the name [`NEW_SEGMENT_TEMPORARY`].
pub(super) struct Excerpt<F> {
    file: F,
    salt: Salt,
    /// The end of the last copied record.
    end: Lsn,
    /// The bytes that belong at `offset`.
    buffer: Vec<u8>,
    offset: u64,
}

impl<F: StorageFile> Excerpt<F> {
    /// Starts a segment whose first record is at `header.first_lsn`.
    pub(super) fn create(storage: &impl Storage<File = F>, header: &SegmentHeader) -> io::Result<Self> {
        Ok(Excerpt {
            file: storage.create(Dir::Wal, NEW_SEGMENT_TEMPORARY)?,
            salt: header.salt,
            end: header.first_lsn,
            buffer: header.encode_page().to_vec(),
            offset: 0,
        })
    }

    /// Appends the records of `source` up to `end`. Fails unless they reach exactly that lsn.
    pub(super) fn copy_until(&mut self, source: &mut SegmentReader<F>, end: Lsn) -> io::Result<()> {
        while self.end < end
            && let FrameStep::Frame(frame) = source.next_frame()?
        {
            self.push(&frame, end);
            if self.buffer.len() >= WRITE_BYTES {
                self.flush()?;
            }
        }
        if self.end != end {
            let message = format!("the valid records end at lsn {}; expected lsn {end}", self.end);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(())
    }

    fn push(&mut self, frame: &Frame<'_>, end: Lsn) {
        let mut records = scan::records(frame.payload).filter(|(_, raw)| (self.end..end).contains(&raw.lsn));
        let Some((from, first)) = records.next() else {
            return;
        };
        let (count, length) = records.fold((1, first.bytes.len()), |(count, length), (_, raw)| {
            (count + 1, length + raw.bytes.len())
        });
        assert_eq!(first.lsn, self.end, "an excerpt has no gap");
        let header = FrameHeader {
            payload_bytes: u32::try_from(length).expect("a part of a frame fits a frame"),
            lsn: self.end,
            count,
            ..frame.header
        };
        self.buffer.extend(header.encode(self.salt));
        self.buffer.extend(&frame.payload[from..from + length]);
        while !widen(self.buffer.len()).is_multiple_of(FRAME_ALIGN) {
            self.buffer.push(0);
        }
        self.end = self.end.plus(widen(length));
    }

    fn flush(&mut self) -> io::Result<()> {
        write_all_at(&self.file, self.offset, &self.buffer)?;
        self.offset += widen(self.buffer.len());
        self.buffer.clear();
        Ok(())
    }

    /// Appends a proof frame, extends the file with zeros to at least `file_bytes`, and syncs it.
    pub(super) fn close(mut self, file_bytes: u64) -> io::Result<()> {
        // The proof frame can precede the sync, because recovery ignores the file until it is renamed.
        self.buffer
            .extend(FrameHeader::proof(self.end, self.end).encode(self.salt));
        self.flush()?;
        zero_fill(&self.file, self.offset, file_bytes)?;
        self.file.sync_data()
    }
}
