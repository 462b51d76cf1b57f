//! Finds the boundaries of a record and verifies its checksum. [`Record`] decodes the body.

use crate::cursor::{u32_at, u64_at};
use crate::wal::Opcode;
use crate::wal::body_error::BodyError;
use crate::wal::record::{RECORD_BYTES_MAX, RECORD_HEADER_BYTES, Record, record_crc};
use crate::{Lsn, UnixMs};

/// An incomplete or corrupt record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The input is shorter than the header or the declared length.
    #[error("{needed} bytes needed, {found} available")]
    Short {
        /// The bytes required.
        needed: u64,
        /// The bytes available.
        found: usize,
    },
    /// The declared length exceeds [`RECORD_BYTES_MAX`].
    #[error("record of {0} bytes, the limit is 536870912")]
    TooLong(u64),
    /// The checksum does not match.
    #[error("CRC {found:08x} instead of {expected:08x}")]
    Crc {
        /// The checksum in the header.
        expected: u32,
        /// The checksum computed from the bytes.
        found: u32,
    },
}

/// A record with a verified checksum and an undecoded body.
#[derive(Clone, Copy, Debug)]
pub struct RawRecord<'a> {
    /// The position of the record's first byte.
    pub lsn: Lsn,
    /// The server's time when it created the record.
    pub time: UnixMs,
    /// The opcode, which this version may not know.
    pub opcode: u8,
    /// The database number.
    pub db: u8,
    /// The verified checksum.
    pub crc: u32,
    /// The bytes after the header.
    pub body: &'a [u8],
    /// Header and body.
    pub bytes: &'a [u8],
}

impl<'a> RawRecord<'a> {
    /// The unverified size of the record at the start of `bytes`, including its header. Needs four bytes.
    pub fn declared_len(bytes: &[u8]) -> Option<u64> {
        (bytes.len() >= 4).then(|| RECORD_HEADER_BYTES as u64 + u64::from(u32_at(bytes, 0)))
    }

    /// The unverified lsn of the record at the start of `bytes`. Needs a whole header.
    pub fn declared_lsn(bytes: &[u8]) -> Option<Lsn> {
        (bytes.len() >= RECORD_HEADER_BYTES).then(|| Lsn::new(u64_at(bytes, 8)))
    }

    /// Parses the first record of `bytes` and verifies its length and checksum.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, RecordError> {
        let record = Self::split(bytes)?;
        let found = record_crc(&record.bytes[..4], &record.bytes[8..]);
        if record.crc == found {
            Ok(record)
        } else {
            Err(RecordError::Crc {
                expected: record.crc,
                found,
            })
        }
    }

    /// Like [`RawRecord::parse`], for a record whose checksum is already verified.
    pub(crate) fn split(bytes: &'a [u8]) -> Result<Self, RecordError> {
        if bytes.len() < RECORD_HEADER_BYTES {
            return Err(RecordError::Short {
                needed: RECORD_HEADER_BYTES as u64,
                found: bytes.len(),
            });
        }
        let needed = RECORD_HEADER_BYTES as u64 + u64::from(u32_at(bytes, 0));
        if needed > RECORD_BYTES_MAX {
            return Err(RecordError::TooLong(needed));
        }
        let short = RecordError::Short {
            needed,
            found: bytes.len(),
        };
        let size = usize::try_from(needed).map_err(|_| short)?;
        let bytes = bytes.get(..size).ok_or(short)?;
        let mut time = [0; 8];
        time[..6].copy_from_slice(&bytes[16..22]);
        Ok(RawRecord {
            lsn: Lsn::new(u64_at(bytes, 8)),
            time: UnixMs::new(u64::from_le_bytes(time)),
            opcode: bytes[22],
            db: bytes[23],
            crc: u32_at(bytes, 4),
            body: &bytes[RECORD_HEADER_BYTES..],
            bytes,
        })
    }

    /// The lsn after this record, or `None` on overflow.
    pub fn checked_end(&self) -> Option<Lsn> {
        self.lsn.checked_plus(self.bytes.len() as u64)
    }

    /// The lsn after this record.
    ///
    /// # Panics
    /// On overflow. Readers must validate the record's lsn first.
    pub fn end(&self) -> Lsn {
        self.lsn.plus(self.bytes.len() as u64)
    }

    /// Decodes the body.
    pub fn decode(&self) -> Result<Record<'a>, BodyError> {
        let opcode = Opcode::from_byte(self.opcode).ok_or(BodyError::UnknownOpcode(self.opcode))?;
        Record::decode_body(opcode, self.body)
    }
}
