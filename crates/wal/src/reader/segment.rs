//! Reads the frames of one segment.

use std::io;

use idem_protocol::Lsn;
use idem_protocol::wal::scan::{PayloadCheck, PayloadError, check_payload};
use idem_protocol::wal::{
    FRAME_HEADER_BYTES, FrameHeader, HeaderError, RECORD_BYTES_MAX, RECORD_HEADER_BYTES, RecordError,
    SECOND_COPY_OFFSET, SEGMENT_HEADER_BYTES, SegmentHeader,
};

use super::search::Search;
use super::window::Window;
use crate::storage::StorageFile;

/// The two header copies of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderPage {
    /// The first copy.
    pub first: Result<SegmentHeader, HeaderError>,
    /// The second copy.
    pub second: Result<SegmentHeader, HeaderError>,
    /// The stored and the computed CRC of the first copy, if the file is long enough.
    pub crcs: Option<(u32, u32)>,
}

impl HeaderPage {
    /// Returns a valid copy. Without one, another format takes precedence over `Damaged`.
    pub fn header(&self) -> Result<SegmentHeader, HeaderError> {
        match (self.first, self.second) {
            (Ok(header), _) | (_, Ok(header)) => Ok(header),
            (Err(HeaderError::Damaged), Err(error)) | (Err(error), _) => Err(error),
        }
    }

    /// True if exactly one copy is valid, or if the copies differ. Recovery reports this as a warning.
    pub fn has_bad_copy(&self) -> bool {
        self.header().is_ok() && self.first != self.second
    }

    /// Reads the header page. A truncated copy counts as damaged.
    pub fn read<F: StorageFile>(file: &F) -> io::Result<Self> {
        let mut page = vec![0; SEGMENT_HEADER_BYTES];
        let read = crate::storage::durable::read_exact_or_end(file, 0, &mut page)?;
        page.truncate(read);
        let copy = |from: usize| SegmentHeader::decode(page.get(from..).unwrap_or_default());
        Ok(HeaderPage {
            first: copy(0),
            second: copy(SECOND_COPY_OFFSET),
            crcs: SegmentHeader::crcs(&page),
        })
    }
}

/// A frame in the reader's buffer.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    /// The file offset of the frame.
    pub offset: u64,
    /// The frame header.
    pub header: FrameHeader,
    /// The record bytes.
    pub payload: &'a [u8],
    /// Header, records and padding. The end of the file may shorten the padding.
    pub bytes: &'a [u8],
}

impl Frame<'_> {
    /// The file offset of the first record.
    pub fn records_at(&self) -> u64 {
        self.offset + FRAME_HEADER_BYTES as u64
    }
}

/// Why there is no valid frame at the reader's position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameError {
    /// Fewer bytes than a frame header are left in the file.
    EndOfFile,
    /// The bytes are zeros or junk.
    NoHeader,
    /// The header is valid, but the payload extends past the end of the file.
    PayloadOutsideFile(FrameHeader),
    /// The header is valid, but has an unexpected lsn.
    LsnGap(FrameHeader),
    /// The header is valid, but the records are damaged.
    Payload(FrameHeader, PayloadError),
}

impl FrameError {
    /// The stored and the computed CRC, if the error is a record CRC mismatch.
    pub fn crcs(&self) -> Option<(u32, u32)> {
        match self {
            FrameError::Payload(
                _,
                PayloadError::Record {
                    error: RecordError::Crc { expected, found },
                    ..
                },
            ) => Some((*expected, *found)),
            _ => None,
        }
    }
}

/// The result of [`SegmentReader::next_frame`].
#[derive(Debug)]
pub enum FrameStep<'a> {
    /// A valid frame. The reader has advanced past it.
    Frame(Frame<'a>),
    /// No valid frame. The position is unchanged.
    Invalid(FrameError),
}

/// The prefix that identifies a frame: its header and the header of its first record, which includes a CRC of the body.
const PREFIX_BYTES: usize = FRAME_HEADER_BYTES + RECORD_HEADER_BYTES;

/// The size limit of a regular group. Larger frames are verified before they are buffered.
const REGULAR_FRAME_BYTES_MAX: usize = 8 << 20;

/// The read size near unreadable sectors: one page, the unit in which reads fail.
const PAGE_BYTES: usize = 4096;

/// The largest jump after a failed read.
const JUMP_BYTES_MAX: u64 = 1 << 20;

/// The chunk size for verifying an oversized frame.
const PRECHECK_CHUNK_BYTES: usize = 1 << 20;

/// Whether a writer could have produced a frame of this length.
pub(crate) fn has_plausible_length(header: &FrameHeader) -> bool {
    u64::from(header.payload_bytes) <= RECORD_BYTES_MAX + REGULAR_FRAME_BYTES_MAX as u64
        && header.end().is_some()
}

/// Reads the frames of one segment in order.
pub struct SegmentReader<F> {
    window: Window<F>,
    header: SegmentHeader,
    lsn: Lsn,
    /// The last frame read: its offset, and the length and bytes of its identifying prefix.
    last: Option<(u64, usize, [u8; PREFIX_BYTES])>,
}

impl<F: StorageFile> SegmentReader<F> {
    /// Starts at the first frame. `header` comes from [`HeaderPage`].
    pub fn new(file: F, header: SegmentHeader) -> io::Result<Self> {
        let window = Window::new(file, SEGMENT_HEADER_BYTES as u64)?;
        Ok(SegmentReader {
            window,
            header,
            lsn: header.first_lsn,
            last: None,
        })
    }

    /// The segment's header.
    pub fn header(&self) -> &SegmentHeader {
        &self.header
    }

    /// Offset in the file where the next frame would begin.
    pub fn offset(&self) -> u64 {
        self.window.offset()
    }

    /// The expected lsn of the next frame.
    pub fn lsn(&self) -> Lsn {
        self.lsn
    }

    /// Length of the file.
    pub fn file_bytes(&self) -> u64 {
        self.window.file_bytes()
    }

    /// Reads the next frame. It is valid if its header, its lsn and all of its records are.
    pub fn next_frame(&mut self) -> io::Result<FrameStep<'_>> {
        if self.window.left() < FRAME_HEADER_BYTES as u64 {
            return Ok(FrameStep::Invalid(FrameError::EndOfFile));
        }
        let Some(header) = FrameHeader::decode(self.window.peek(FRAME_HEADER_BYTES)?, self.header.salt)
        else {
            return Ok(FrameStep::Invalid(FrameError::NoHeader));
        };
        let unpadded = FRAME_HEADER_BYTES as u64 + u64::from(header.payload_bytes);
        if unpadded > self.window.left() {
            return Ok(FrameStep::Invalid(FrameError::PayloadOutsideFile(header)));
        }
        if header.lsn != self.lsn {
            return Ok(FrameStep::Invalid(FrameError::LsnGap(header)));
        }
        let outside = FrameError::PayloadOutsideFile(header);
        let Ok(unpadded) = usize::try_from(unpadded) else {
            return Ok(FrameStep::Invalid(outside));
        };
        let Ok(padded) = usize::try_from(header.frame_bytes()) else {
            return Ok(FrameStep::Invalid(outside));
        };
        if unpadded > REGULAR_FRAME_BYTES_MAX {
            if let Some(error) = self.precheck_payload(&header, unpadded)? {
                return Ok(FrameStep::Invalid(error));
            }
            self.window.reserve(padded)?;
        }
        let offset = self.window.offset();
        let bytes = self.window.peek(padded)?;
        if bytes.len() < unpadded {
            return Ok(FrameStep::Invalid(outside));
        }
        if let Err(error) = check_payload(&header, &bytes[FRAME_HEADER_BYTES..unpadded]) {
            return Ok(FrameStep::Invalid(FrameError::Payload(header, error)));
        }
        let Some(end) = header.end() else {
            return Ok(FrameStep::Invalid(FrameError::LsnGap(header)));
        };
        self.lsn = end;
        let consumed = bytes.len();
        self.window.advance(consumed);
        // Consumed bytes stay in the buffer until the next peek, which needs `&mut self`.
        let bytes = self.window.consumed(consumed);
        let mut prefix = [0; PREFIX_BYTES];
        let prefix_len = unpadded.min(PREFIX_BYTES);
        prefix[..prefix_len].copy_from_slice(&bytes[..prefix_len]);
        self.last = Some((offset, prefix_len, prefix));
        Ok(FrameStep::Frame(Frame {
            offset,
            header,
            payload: &bytes[FRAME_HEADER_BYTES..unpadded],
            bytes,
        }))
    }

    /// Verifies an oversized payload in chunks. A corrupt length then costs no memory, and validity does not depend on
    /// free memory.
    fn precheck_payload(&self, header: &FrameHeader, unpadded: usize) -> io::Result<Option<FrameError>> {
        let mut left = unpadded - FRAME_HEADER_BYTES;
        let mut check = PayloadCheck::new(header, left);
        let mut at = self.window.offset() + FRAME_HEADER_BYTES as u64;
        let mut chunk = vec![0; PRECHECK_CHUNK_BYTES.min(left)];
        while left > 0 {
            let wanted = left.min(chunk.len());
            let read = self.window.read_at(at, &mut chunk[..wanted])?;
            if read < wanted {
                return Ok(Some(FrameError::PayloadOutsideFile(*header)));
            }
            if let Err(error) = check.feed(&chunk[..read]) {
                return Ok(Some(FrameError::Payload(*header, error)));
            }
            at += read as u64;
            left -= read;
        }
        Ok(check
            .finish()
            .err()
            .map(|error| FrameError::Payload(*header, error)))
    }

    /// Whether `file` contains the last frame read, at the same offset. A log that was truncated and continued differs,
    /// because each new epoch has a random nonce.
    pub(crate) fn has_last_frame_in(&self, file: &F) -> io::Result<bool> {
        let Some((offset, prefix_len, prefix)) = &self.last else {
            return Ok(true);
        };
        let mut found = [0; PREFIX_BYTES];
        let read = crate::storage::durable::read_exact_or_end(file, *offset, &mut found[..*prefix_len])?;
        Ok(found[..read] == prefix[..*prefix_len])
    }

    /// Switches to `file` at the same offset.
    pub(crate) fn continue_in(&mut self, file: F) -> io::Result<()> {
        self.window = Window::new(file, self.window.offset())?;
        Ok(())
    }

    /// Discards the read-ahead buffer, because a writer may have appended.
    pub(crate) fn discard_buffer(&mut self) -> io::Result<()> {
        self.seek(self.window.offset(), self.lsn)
    }

    /// Discards the read-ahead buffer, because the writer has appended about `bytes`.
    pub(crate) fn expect_more(&mut self, bytes: u64) {
        self.window.expect_more(bytes);
    }

    /// Moves to `offset` and expects a frame of `lsn` there.
    pub(crate) fn seek(&mut self, offset: u64, lsn: Lsn) -> io::Result<()> {
        self.lsn = lsn;
        self.window.seek(offset)
    }

    /// Starts a search for frame headers after the current position.
    pub(crate) fn start_search(&self) -> Search {
        Search::new(self.offset(), self.lsn, self.header.salt, self.file_bytes())
    }

    /// Finds the next valid frame header, skipping unreadable ranges. A failed read can take seconds, so the jump
    /// doubles after each failure, up to a limit.
    pub(crate) fn search_readable(&mut self) -> Option<(u64, FrameHeader)> {
        let mut search = self.start_search();
        let mut offset = self.offset();
        let end = self.file_bytes();
        let mut chunk = vec![0; PAGE_BYTES];
        let mut step = PAGE_BYTES as u64;
        let mut first = None;
        while first.is_none() && offset < end {
            match self.window.read_at(offset, &mut chunk) {
                Ok(0) => break,
                Ok(read) => {
                    search.feed(&chunk[..read], &mut |at, header| {
                        first.get_or_insert((at, header));
                    });
                    offset += read as u64;
                    step = PAGE_BYTES as u64;
                }
                Err(_) => {
                    offset = (offset + step) / PAGE_BYTES as u64 * PAGE_BYTES as u64;
                    search.skip_to(offset);
                    step = (step * 2).min(JUMP_BYTES_MAX);
                }
            }
        }
        first
    }

    /// Consumes the next frame if its header and lsn are valid. The payload may be damaged or truncated.
    pub(crate) fn take_unchecked(&mut self) -> io::Result<Option<Frame<'_>>> {
        let offset = self.window.offset();
        let Some(header) = FrameHeader::decode(self.window.peek(FRAME_HEADER_BYTES)?, self.header.salt)
        else {
            return Ok(None);
        };
        let (Some(end), Ok(unpadded), Ok(padded)) = (
            header
                .end()
                .filter(|_| header.lsn == self.lsn && has_plausible_length(&header)),
            usize::try_from(FRAME_HEADER_BYTES as u64 + u64::from(header.payload_bytes)),
            usize::try_from(header.frame_bytes()),
        ) else {
            return Ok(None);
        };
        let consumed = self.window.peek(padded)?.len();
        self.window.advance(consumed);
        self.lsn = end;
        let bytes = self.window.consumed(consumed);
        Ok(Some(Frame {
            offset,
            header,
            payload: &bytes[FRAME_HEADER_BYTES..unpadded.min(consumed)],
            bytes,
        }))
    }

    /// Consumes the next `count` raw bytes, or fewer at the end of the file.
    pub(crate) fn take_raw(&mut self, count: usize) -> io::Result<&[u8]> {
        let consumed = self.window.peek(count)?.len();
        self.window.advance(consumed);
        Ok(self.window.consumed(consumed))
    }

    /// The last `count` consumed bytes.
    pub(crate) fn consumed(&self, count: usize) -> &[u8] {
        self.window.consumed(count)
    }
}
