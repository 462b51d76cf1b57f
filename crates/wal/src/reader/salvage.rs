//! Extracts the valid records of a damaged frame. Only tools use this; recovery accepts only whole frames.
//!
//! The frame header determines the lsn at each payload offset. A record is accepted if it has that lsn and a valid CRC.
//!
//! After a damaged record, the search first tries its declared length, then every byte. The bytewise search has a
//! limit: a client that predicts an lsn can embed a forged record in a value. If the enclosing record is damaged, the
//! search may accept the forgery.

use idem_protocol::Lsn;
use idem_protocol::wal::{FrameHeader, RECORD_HEADER_BYTES, RawRecord, RecordError};

/// Bounds the checksum work on false candidates, as a multiple of the payload length.
const CHECKS_MAX: usize = 16;

/// A part of a frame's payload.
#[derive(Clone, Copy, Debug)]
pub enum Salvaged<'a> {
    /// The payload offset of a valid record, and the record.
    Record(usize, RawRecord<'a>),
    /// Damaged bytes.
    Damaged(DamagedRange),
}

/// A range of a payload without a valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// The start offset in the payload.
    pub offset: usize,
    /// The end offset, at most the length of the available payload.
    pub end: usize,
    /// The lsn at the start.
    pub from: Lsn,
    /// The lsn at which the log continues.
    pub to: Lsn,
    /// The parse error. `None` for an intact record with the wrong lsn.
    pub error: Option<RecordError>,
}

/// Splits `payload`, which may be truncated, into contiguous records and damaged ranges.
pub fn salvage<'a>(header: &FrameHeader, payload: &'a [u8]) -> impl Iterator<Item = Salvaged<'a>> {
    let header = *header;
    let mut offset = 0;
    let mut budget = payload.len().saturating_mul(CHECKS_MAX);
    std::iter::from_fn(move || {
        let whole = usize::try_from(header.payload_bytes).unwrap_or(usize::MAX);
        if offset >= whole {
            return None;
        }
        let lsn = |offset: usize| Lsn::new(header.lsn.get().saturating_add(offset as u64));
        let begin = offset;
        let error = match record_at(payload, begin, lsn(begin)) {
            Ok(record) => {
                offset += record.bytes.len();
                return Some(Salvaged::Record(begin, record));
            }
            Err(error) => error,
        };
        let end = next_valid_offset(payload, begin, &mut budget, &lsn);
        offset = end.unwrap_or(whole);
        Some(Salvaged::Damaged(DamagedRange {
            offset: begin,
            end: end.unwrap_or(payload.len()),
            from: lsn(begin),
            to: lsn(offset),
            error,
        }))
    })
}

/// Parses the record at `offset` and checks its lsn.
fn record_at(payload: &[u8], offset: usize, lsn: Lsn) -> Result<RawRecord<'_>, Option<RecordError>> {
    let record = RawRecord::parse(payload.get(offset..).unwrap_or_default()).map_err(Some)?;
    if record.lsn == lsn { Ok(record) } else { Err(None) }
}

/// Returns the offset of the next valid record after `begin`. Gives up when `budget` is spent.
fn next_valid_offset(
    payload: &[u8],
    begin: usize,
    budget: &mut usize,
    lsn: &dyn Fn(usize) -> Lsn,
) -> Option<usize> {
    let declared = RawRecord::declared_len(payload.get(begin..).unwrap_or_default());
    let declared = declared.and_then(|bytes| begin.checked_add(usize::try_from(bytes).ok()?));
    if let Some(at) = declared
        && at < payload.len()
        && record_at(payload, at, lsn(at)).is_ok()
    {
        return Some(at);
    }
    let last = (payload.len() + 1).saturating_sub(RECORD_HEADER_BYTES);
    for at in begin + 1..last {
        // This cheap test rejects almost every offset.
        if RawRecord::declared_lsn(&payload[at..]) != Some(lsn(at)) {
            continue;
        }
        let cost = payload.len() - at;
        if *budget < cost {
            return None;
        }
        *budget -= cost;
        if record_at(payload, at, lsn(at)).is_ok() {
            return Some(at);
        }
    }
    None
}

#[cfg(test)]
mod tests;
