//! The codec for the sub-records of a Transaction record.

use crate::cursor::Cursor;
use crate::wal::Opcode;
use crate::wal::body_error::{BodyError, nonzero_count};
use crate::wal::record::{Record, SubRecords};

/// The header size of a sub-record in a transaction: opcode, database, length.
const SUB_HEADER_BYTES: u64 = 6;

impl<'a> SubRecords<'a> {
    /// The number of sub-records.
    pub const fn len(&self) -> usize {
        match self {
            SubRecords::Slice(records) => records.len(),
            SubRecords::Encoded { count, .. } => *count as usize,
        }
    }

    /// Always false in a valid record.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Database and record, in order.
    pub fn iter(&self) -> impl Iterator<Item = (u8, Record<'a>)> + use<'a> {
        let (slice, count, bytes): (&'a [(u8, Record<'a>)], u32, &'a [u8]) = match *self {
            SubRecords::Slice(records) => (records, 0, &[]),
            SubRecords::Encoded { count, bytes } => (&[], count, bytes),
        };
        let mut cursor = Cursor::new(bytes);
        let encoded = (0..count).map(move |_| read_sub(&mut cursor).expect("decoding validated the body"));
        slice.iter().copied().chain(encoded)
    }

    pub(crate) fn body_len(&self) -> u64 {
        4 + match *self {
            SubRecords::Slice(records) => records
                .iter()
                .map(|(_, record)| SUB_HEADER_BYTES + record.body_len())
                .sum(),
            SubRecords::Encoded { bytes, .. } => bytes.len() as u64,
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let count = u32::try_from(self.len()).expect("a transaction has fewer than 2^32 parts");
        out.extend_from_slice(&count.to_le_bytes());
        match self {
            SubRecords::Slice(records) => records.iter().for_each(|(db, record)| put_sub(*db, record, out)),
            SubRecords::Encoded { bytes, .. } => out.extend_from_slice(bytes),
        }
    }

    pub(crate) fn read(cursor: &mut Cursor<'a>) -> Result<Self, BodyError> {
        let count = nonzero_count(cursor)?;
        let bytes = cursor.rest();
        let mut parts = Cursor::new(bytes);
        for _ in 0..count {
            read_sub(&mut parts)?;
        }
        if parts.is_at_end() {
            Ok(SubRecords::Encoded { count, bytes })
        } else {
            Err(BodyError::TrailingBytes)
        }
    }
}

/// Collects sub-records. Encodes each one immediately, because the data that it borrows does not outlive its command.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct SubRecordsBuf {
    count: u32,
    bytes: Vec<u8>,
}

impl SubRecordsBuf {
    /// Appends a record. A Transaction is flattened, because transactions do not nest.
    ///
    /// # Panics
    /// If a transaction may not contain the opcode, or the count overflows 32 bits.
    pub fn push(&mut self, db: u8, record: &Record<'_>) {
        if let Record::Transaction { records } = record {
            records.iter().for_each(|(db, record)| self.push(db, &record));
            return;
        }
        put_sub(db, record, &mut self.bytes);
        self.count = self
            .count
            .checked_add(1)
            .expect("the record size limit bounds the count");
    }

    /// Whether the buffer holds no sub-record.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Borrows the list for a [`Record::Transaction`].
    pub fn records(&self) -> SubRecords<'_> {
        SubRecords::Encoded {
            count: self.count,
            bytes: &self.bytes,
        }
    }
}

fn put_sub(db: u8, record: &Record<'_>, out: &mut Vec<u8>) {
    assert!(
        record.opcode().is_transactional(),
        "a transaction may contain only changes of data"
    );
    out.push(record.opcode().to_byte());
    out.push(db);
    let length = u32::try_from(record.body_len()).expect("bodies are bounded by the record limit");
    out.extend_from_slice(&length.to_le_bytes());
    record.put_body(out);
}

fn read_sub<'a>(cursor: &mut Cursor<'a>) -> Result<(u8, Record<'a>), BodyError> {
    let opcode = cursor.u8()?;
    let db = cursor.u8()?;
    let length = cursor.u32()?;
    let body = cursor.take(u64::from(length))?;
    let opcode = Opcode::from_byte(opcode).ok_or(BodyError::UnknownOpcode(opcode))?;
    // This also rejects nested transactions, which bounds the recursion.
    if !opcode.is_transactional() {
        return Err(BodyError::NotTransactional(opcode));
    }
    Ok((db, Record::decode_body(opcode, body)?))
}
