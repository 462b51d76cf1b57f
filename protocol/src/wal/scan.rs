//! Validates and iterates the records of a frame's payload.
//!
//! A frame is valid only as a whole. Call [`check_payload`] first, then iterate with [`records`].

use crc32fast::Hasher;

use crate::Lsn;
use crate::cursor::{u32_at, u64_at};
use crate::wal::{FrameHeader, RECORD_BYTES_MAX, RECORD_HEADER_BYTES, RawRecord, RecordError};

/// A payload that does not match its frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PayloadError {
    /// A record is incomplete or corrupt.
    #[error("record {index} at payload offset {offset}: {error}")]
    Record {
        /// The record's index, from 0.
        index: u32,
        /// The record's offset in the payload.
        offset: usize,
        /// The cause.
        error: RecordError,
    },
    /// A record's lsn does not match its position.
    #[error("record {index} at payload offset {offset} has lsn {found} instead of {expected}")]
    Lsn {
        /// The record's index, from 0.
        index: u32,
        /// The record's offset in the payload.
        offset: usize,
        /// The lsn that follows from the frame header and the offset.
        expected: Lsn,
        /// The lsn in the record header.
        found: Lsn,
    },
    /// The records end before the payload does.
    #[error("{0} bytes are left after the last record")]
    Left(usize),
}

/// Checks that `payload` is exactly the records of `header`: count, checksums, consecutive lsns, no byte left.
pub fn check_payload(header: &FrameHeader, payload: &[u8]) -> Result<(), PayloadError> {
    let mut check = PayloadCheck::new(header, payload.len());
    check.feed(payload)?;
    check.finish()
}

/// A streaming [`check_payload`]. It buffers only one record header, so a huge declared length costs no memory.
#[derive(Clone, Debug)]
pub struct PayloadCheck {
    /// The record count from the frame header.
    count: u32,
    payload_bytes: usize,
    /// The index, payload offset and expected lsn of the current record.
    index: u32,
    offset: usize,
    expected: Lsn,
    /// The current record's header. The first `head_len` bytes are filled.
    head: [u8; RECORD_HEADER_BYTES],
    head_len: usize,
    /// The body bytes still missing from the current record.
    left: usize,
    crc: Hasher,
}

impl PayloadCheck {
    /// Starts checking a payload of `payload_bytes` bytes.
    pub fn new(header: &FrameHeader, payload_bytes: usize) -> PayloadCheck {
        PayloadCheck {
            count: header.count,
            payload_bytes,
            index: 0,
            offset: 0,
            expected: header.lsn,
            head: [0; RECORD_HEADER_BYTES],
            head_len: 0,
            left: 0,
            crc: Hasher::new(),
        }
    }

    /// Checks the next chunk. Do not continue after an error.
    pub fn feed(&mut self, mut chunk: &[u8]) -> Result<(), PayloadError> {
        while self.index < self.count {
            let remaining = self.payload_bytes - self.offset;
            if remaining < RECORD_HEADER_BYTES {
                return Err(self.record(RecordError::Short {
                    needed: RECORD_HEADER_BYTES as u64,
                    found: remaining,
                }));
            }
            if self.head_len == 0 {
                // Fast path: the chunk contains the whole record.
                match RawRecord::parse(chunk) {
                    Ok(record) => {
                        self.accept(record.lsn, record.bytes.len())?;
                        chunk = &chunk[record.bytes.len()..];
                        continue;
                    }
                    Err(RecordError::Short { .. }) => {}
                    Err(error) => return Err(self.record(error)),
                }
            }
            if self.head_len < RECORD_HEADER_BYTES {
                let count = chunk.len().min(RECORD_HEADER_BYTES - self.head_len);
                let (head, rest) = chunk.split_at(count);
                self.head[self.head_len..self.head_len + count].copy_from_slice(head);
                self.head_len += count;
                chunk = rest;
                if self.head_len < RECORD_HEADER_BYTES {
                    return Ok(());
                }
                self.begin()?;
            }
            let (body, rest) = chunk.split_at(chunk.len().min(self.left));
            self.crc.update(body);
            self.left -= body.len();
            chunk = rest;
            if self.left > 0 {
                return Ok(());
            }
            self.end()?;
        }
        Ok(())
    }

    /// Ends the check. Fails if records are missing or bytes are left over.
    pub fn finish(mut self) -> Result<(), PayloadError> {
        // Detect a payload that is too short for a record header, even if the caller fed no chunk.
        self.feed(&[])?;
        if self.index < self.count {
            // The caller fed fewer than `payload_bytes` bytes.
            let needed = self.needed().unwrap_or(RECORD_HEADER_BYTES);
            let found = self.needed().map_or(self.head_len, |needed| needed - self.left);
            return Err(self.record(RecordError::Short {
                needed: needed as u64,
                found,
            }));
        }
        match self.payload_bytes - self.offset {
            0 => Ok(()),
            left => Err(PayloadError::Left(left)),
        }
    }

    /// Validates the declared length once the record header is complete.
    fn begin(&mut self) -> Result<(), PayloadError> {
        let remaining = self.payload_bytes - self.offset;
        let declared = RECORD_HEADER_BYTES as u64 + u64::from(u32_at(&self.head, 0));
        if declared > RECORD_BYTES_MAX {
            return Err(self.record(RecordError::TooLong(declared)));
        }
        let left = usize::try_from(declared)
            .ok()
            .filter(|needed| *needed <= remaining);
        let Some(needed) = left else {
            return Err(self.record(RecordError::Short {
                needed: declared,
                found: remaining,
            }));
        };
        self.left = needed - RECORD_HEADER_BYTES;
        self.crc = Hasher::new();
        self.crc.update(&self.head[..4]);
        self.crc.update(&self.head[8..]);
        Ok(())
    }

    /// Verifies the checksum of a record that spanned several chunks.
    fn end(&mut self) -> Result<(), PayloadError> {
        let (expected, found) = (u32_at(&self.head, 4), self.crc.clone().finalize());
        if expected != found {
            return Err(self.record(RecordError::Crc { expected, found }));
        }
        let bytes = self.needed().expect("the record header is complete");
        self.accept(Lsn::new(u64_at(&self.head, 8)), bytes)
    }

    /// Checks the lsn of a record with a valid checksum, and advances to the next record.
    fn accept(&mut self, lsn: Lsn, bytes: usize) -> Result<(), PayloadError> {
        if lsn != self.expected {
            return Err(PayloadError::Lsn {
                index: self.index,
                offset: self.offset,
                expected: self.expected,
                found: lsn,
            });
        }
        let remaining = self.payload_bytes - self.offset;
        let short = RecordError::Short {
            needed: bytes as u64,
            found: remaining,
        };
        // Fails if the lsn overflows or the record extends past the payload.
        let end = lsn.checked_plus(bytes as u64).filter(|_| bytes <= remaining);
        self.expected = end.ok_or_else(|| self.record(short))?;
        self.offset += bytes;
        self.index += 1;
        self.head_len = 0;
        Ok(())
    }

    /// The current record's size, once its header is complete.
    fn needed(&self) -> Option<usize> {
        let declared = RECORD_HEADER_BYTES as u64 + u64::from(u32_at(&self.head, 0));
        usize::try_from(declared)
            .ok()
            .filter(|_| self.head_len == RECORD_HEADER_BYTES)
    }

    fn record(&self, error: RecordError) -> PayloadError {
        PayloadError::Record {
            index: self.index,
            offset: self.offset,
            error,
        }
    }
}

/// Iterates the offsets and records of a payload that passed [`check_payload`]. Does not verify checksums again.
pub fn records(payload: &[u8]) -> impl Iterator<Item = (usize, RawRecord<'_>)> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        let record = RawRecord::split(&payload[offset..]).ok()?;
        let at = offset;
        offset += record.bytes.len();
        Some((at, record))
    })
}
