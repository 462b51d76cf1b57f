//! Fuzzes every disk and replication format. Decoders must not panic, and each value must have exactly one encoding.
//!
//! Checksums reject nearly every random input. Each input therefore runs a second time with corrected checksums, to
//! reach the structural checks.

use idem_protocol::control::ControlCopy;
use idem_protocol::escape;
use idem_protocol::idem::IdemRecord;
use idem_protocol::limit::LimitRecord;
use idem_protocol::repl;
use idem_protocol::snapshot::{SnapshotHeader, SnapshotTrailer};
use idem_protocol::wal::scan::{check_payload, records};
use idem_protocol::wal::{
    FRAME_HEADER_BYTES, FrameHeader, PackedHash, RECORD_HEADER_BYTES, RawRecord, Record, Salt, SegmentHeader,
    parse_segment_name, parse_snapshot_name, segment_name, snapshot_name,
};

use super::bytes::byte;

/// The salt of the golden vectors, so that the seed frames are valid.
const SALT: Salt = Salt([0x50, 0x51, 0x52, 0x53, 0x54, 0x55, 0x56, 0x57]);

/// How many formats [`wal_records`] chooses from by its first byte.
pub(super) const FORMATS: u8 = 10;

/// The first byte selects a format, and the rest is decoded in that format.
///
/// # Panics
/// When a decoder is wrong.
pub fn wal_records(mut data: &[u8]) {
    let format = byte(&mut data) % FORMATS;
    try_format(format, data);
    let mut fixed = data.to_vec();
    if fix_checksums(format, &mut fixed) {
        try_format(format, &fixed);
    }
}

fn try_format(format: u8, bytes: &[u8]) {
    let encoded = match format {
        0 => idem(bytes),
        1 => LimitRecord::decode(bytes).map(|record| record.encode().to_vec()),
        2 => record(bytes),
        3 => frame(bytes),
        4 => SegmentHeader::decode(bytes)
            .ok()
            .map(|header| header.encode().to_vec()),
        5 => SnapshotHeader::decode(bytes)
            .ok()
            .map(|header| header.encode().to_vec()),
        6 => trailer(bytes),
        7 => ControlCopy::decode(bytes).ok().map(|control| control.encode()),
        8 => link(bytes),
        _ => return text(bytes),
    };
    if let Some(encoded) = encoded {
        assert!(
            bytes.starts_with(&encoded),
            "format {format} has two encodings of one value: read {bytes:02x?}, encoded {encoded:02x?}"
        );
    }
}

fn idem(bytes: &[u8]) -> Option<Vec<u8>> {
    let stored = IdemRecord::decode_stored(bytes);
    let record = IdemRecord::decode(bytes).ok()?;
    assert!(stored.is_err() || stored == Ok(record));
    let mut out = Vec::new();
    record.encode(&mut out);
    assert_eq!(out.len(), bytes.len(), "a stored record has no trailing bytes");
    Some(out)
}

fn record(bytes: &[u8]) -> Option<Vec<u8>> {
    let raw = RawRecord::parse(bytes).ok()?;
    let length = u64::try_from(raw.bytes.len()).expect("a length fits 64 bits");
    assert_eq!(RawRecord::declared_len(bytes), Some(length));
    raw.checked_end()?;
    let record = raw.decode().ok()?;
    walk(&record);
    let mut out = Vec::new();
    let crc = record.encode(raw.lsn, raw.time, raw.db, &mut out);
    assert_eq!((record.encoded_len(), crc), (length, raw.crc));
    Some(out)
}

/// Iterates over every list in a record. The iterators rely on the validation done by `decode`.
fn walk(record: &Record<'_>) {
    match record {
        Record::HashPut { fields, .. } => {
            assert_eq!(PackedHash::pack(fields.iter()).as_deref(), Some(fields.bytes()))
        }
        Record::Transaction { records } => {
            let mut count = 0;
            for (_, part) in records.iter() {
                assert!(
                    !matches!(part, Record::Transaction { .. }),
                    "a transaction inside a transaction"
                );
                walk(&part);
                count += 1;
            }
            assert_eq!(count, records.len());
        }
        _ => {}
    }
}

fn frame(bytes: &[u8]) -> Option<Vec<u8>> {
    let header = FrameHeader::decode(bytes, SALT)?;
    let _ = (header.end(), header.frame_bytes());
    let end = FRAME_HEADER_BYTES.checked_add(usize::try_from(header.payload_bytes).ok()?)?;
    let payload = bytes.get(FRAME_HEADER_BYTES..end)?;
    check_payload(&header, payload).ok()?;
    let mut out = header.encode(SALT).to_vec();
    let mut count = 0;
    for (offset, raw) in records(payload) {
        assert_eq!(out.len(), FRAME_HEADER_BYTES + offset);
        out.extend_from_slice(raw.bytes);
        count += 1;
    }
    assert_eq!(
        (count, out.len()),
        (header.count, end),
        "a valid payload contains only records"
    );
    Some(out)
}

fn trailer(bytes: &[u8]) -> Option<Vec<u8>> {
    let trailer = SnapshotTrailer::decode(bytes).ok()?;
    let mut out = Vec::new();
    trailer.encode(&mut out);
    // `encode` writes a marker and a length that `decode` does not take.
    Some(out.split_off(8))
}

fn link(bytes: &[u8]) -> Option<Vec<u8>> {
    let (message, size) = repl::decode(bytes).ok()??;
    let mut out = Vec::new();
    repl::encode(&message, &mut out);
    assert_eq!(out.len(), size);
    Some(out)
}

/// Round-trips file names and escaped bytes.
fn text(bytes: &[u8]) {
    let shown = escape::escape(bytes);
    assert_eq!(
        escape::unescape(&shown).as_deref(),
        Ok(bytes),
        "escaping round-trips"
    );
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let _ = escape::unescape(text);
    if let Some(lsn) = parse_segment_name(text) {
        assert_eq!(segment_name(lsn), text);
    }
    if let Some(lsn) = parse_snapshot_name(text) {
        assert_eq!(snapshot_name(lsn), text);
    }
}

/// Corrects the checksums, and the length of a record. Returns false for a format without a checksum.
fn fix_checksums(format: u8, bytes: &mut [u8]) -> bool {
    match format {
        2 => fix_record(bytes),
        3 => fix_frame(bytes),
        4 => fix_crc_at(bytes, 100),
        5 => fix_crc_at(bytes, 40),
        7 => match bytes.len().checked_sub(4) {
            Some(at) => fix_crc_at(bytes, at),
            None => false,
        },
        _ => false,
    }
}

/// Writes the CRC of `bytes[..at]` at offset `at`.
fn fix_crc_at(bytes: &mut [u8], at: usize) -> bool {
    let Some((checked, crc)) = bytes.split_at_mut_checked(at) else {
        return false;
    };
    let Some(crc) = crc.get_mut(..4) else {
        return false;
    };
    crc.copy_from_slice(&crc32fast::hash(checked).to_le_bytes());
    true
}

fn fix_record(bytes: &mut [u8]) -> bool {
    let Some(body) = bytes.len().checked_sub(RECORD_HEADER_BYTES) else {
        return false;
    };
    let body = u32::try_from(body).expect("inputs are short");
    bytes[..4].copy_from_slice(&body.to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..4]);
    hasher.update(&bytes[8..]);
    bytes[4..8].copy_from_slice(&hasher.finalize().to_le_bytes());
    true
}

/// Corrects the checksums of the frame header and of each record, using the declared record lengths.
fn fix_frame(bytes: &mut [u8]) -> bool {
    let Some((header, mut rest)) = bytes.split_at_mut_checked(FRAME_HEADER_BYTES) else {
        return false;
    };
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&SALT.0);
    hasher.update(&header[..28]);
    header[28..32].copy_from_slice(&hasher.finalize().to_le_bytes());
    while let Some(length) = RawRecord::declared_len(rest).and_then(|length| usize::try_from(length).ok()) {
        let Some((record, after)) = rest.split_at_mut_checked(length) else {
            break;
        };
        fix_record(record);
        rest = after;
    }
    true
}
