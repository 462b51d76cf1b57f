//! A table of the binary formats, so that one test can corrupt and decode all of them.

use super::golden;
use super::owned::{Owned, OwnedIdem};
use super::snapshot::SnapshotFile;
use super::values::SALT;
use idem_protocol::control::ControlCopy;
use idem_protocol::idem::IdemRecord;
use idem_protocol::limit::LimitRecord;
use idem_protocol::repl;
use idem_protocol::wal::scan::check_payload;
use idem_protocol::wal::segment_header::HEADER_COPY_BYTES;
use idem_protocol::wal::{FRAME_HEADER_BYTES, FrameHeader, RawRecord, SegmentHeader};
use std::ops::Range;

/// A format under test.
pub(crate) struct Format {
    /// The file of its vectors.
    pub(crate) file: &'static str,
    /// Decodes and re-encodes the input, or returns `None` if the decoder rejects it.
    pub(crate) reencode: fn(&[u8]) -> Option<Vec<u8>>,
    /// The bytes of a valid vector that a checksum protects, including the checksum.
    pub(crate) covered: fn(&[u8]) -> Range<usize>,
    /// Recomputes checksums and the record length, so that a mutation reaches the layout checks.
    pub(crate) fix_crcs: fn(&mut [u8]),
}

/// All formats.
pub(crate) const FORMATS: [Format; 9] = [
    Format {
        file: "idem-record",
        reencode: idem,
        covered: nothing,
        fix_crcs: no_crc,
    },
    Format {
        file: "limit-record",
        reencode: limit,
        covered: nothing,
        fix_crcs: no_crc,
    },
    Format {
        file: "record",
        reencode: record,
        covered: everything,
        fix_crcs: fix_record_crc,
    },
    Format {
        file: "frame",
        reencode: frame,
        covered: frame_without_padding,
        fix_crcs: fix_frame_crc,
    },
    Format {
        file: "segment-header",
        reencode: segment,
        covered: first_copy,
        fix_crcs: fix_segment_crc,
    },
    Format {
        file: "snapshot",
        reencode: snapshot,
        covered: everything,
        fix_crcs: fix_snapshot_crcs,
    },
    Format {
        file: "control",
        reencode: control,
        covered: everything,
        fix_crcs: fix_trailing_crc,
    },
    Format {
        file: "link",
        reencode: link,
        covered: nothing,
        fix_crcs: no_crc,
    },
    Format {
        file: "shard-link",
        reencode: |bytes| Some(super::shards::decode(bytes)?.encode()),
        covered: nothing,
        fix_crcs: no_crc,
    },
];

impl Format {
    pub(crate) fn vectors(&self) -> Vec<golden::Vector> {
        golden::load(self.file)
    }

    /// Returns whether the decoder accepts `bytes`. Asserts that accepted input is the canonical encoding.
    pub(crate) fn try_read(&self, bytes: &[u8]) -> bool {
        let Some(again) = (self.reencode)(bytes) else {
            return false;
        };
        assert!(
            bytes.starts_with(&again),
            "{}: accepted non-canonical input {bytes:02x?}, which encodes as {again:02x?}",
            self.file
        );
        true
    }
}

fn idem(bytes: &[u8]) -> Option<Vec<u8>> {
    let stored = IdemRecord::decode_stored(bytes);
    let record = IdemRecord::decode(bytes).ok()?;
    assert!(stored.is_err() || stored == Ok(record));
    Some(OwnedIdem::of(record).encode())
}

fn limit(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(LimitRecord::decode(bytes)?.encode().to_vec())
}

fn record(bytes: &[u8]) -> Option<Vec<u8>> {
    let raw = RawRecord::parse(bytes).ok()?;
    assert_eq!(RawRecord::declared_len(bytes), Some(raw.bytes.len() as u64));
    let record = raw.decode().ok()?;
    Some(Owned::of(record).encode(raw.lsn, raw.time, raw.db))
}

fn frame(bytes: &[u8]) -> Option<Vec<u8>> {
    let header = FrameHeader::decode(bytes, SALT)?;
    let _ = (header.end(), header.frame_bytes());
    let end = FRAME_HEADER_BYTES.checked_add(usize::try_from(header.payload_bytes).ok()?)?;
    let payload = bytes.get(FRAME_HEADER_BYTES..end)?;
    check_payload(&header, payload).ok()?;
    let mut out = header.encode(SALT).to_vec();
    out.extend_from_slice(payload);
    Some(out)
}

fn segment(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(SegmentHeader::decode(bytes).ok()?.encode().to_vec())
}

fn snapshot(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(SnapshotFile::decode(bytes)?.encode())
}

fn control(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(ControlCopy::decode(bytes).ok()?.encode())
}

fn link(bytes: &[u8]) -> Option<Vec<u8>> {
    let (message, size) = repl::decode(bytes).ok()??;
    let mut out = Vec::new();
    repl::encode(&message, &mut out);
    assert_eq!(out.len(), size);
    Some(out)
}

fn nothing(_: &[u8]) -> Range<usize> {
    0..0
}

fn everything(bytes: &[u8]) -> Range<usize> {
    0..bytes.len()
}

fn frame_without_padding(bytes: &[u8]) -> Range<usize> {
    let header = FrameHeader::decode(bytes, SALT).unwrap();
    0..FRAME_HEADER_BYTES + usize::try_from(header.payload_bytes).unwrap()
}

fn first_copy(_: &[u8]) -> Range<usize> {
    0..HEADER_COPY_BYTES
}

fn no_crc(_: &mut [u8]) {}

fn put_crc(bytes: &mut [u8], at: usize, hash: u32) {
    bytes[at..at + 4].copy_from_slice(&hash.to_le_bytes());
}

/// Recomputes the length and checksum of the single record in `bytes`.
pub(crate) fn fix_record_crc(bytes: &mut [u8]) {
    let Some(body) = bytes.len().checked_sub(24) else {
        return;
    };
    bytes[..4].copy_from_slice(&u32::try_from(body).unwrap().to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes[..4]);
    hasher.update(&bytes[8..]);
    put_crc(bytes, 4, hasher.finalize());
}

fn fix_frame_crc(bytes: &mut [u8]) {
    if bytes.len() >= 32 {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&SALT.0);
        hasher.update(&bytes[..28]);
        put_crc(bytes, 28, hasher.finalize());
    }
}

fn fix_segment_crc(bytes: &mut [u8]) {
    if bytes.len() >= 104 {
        put_crc(bytes, 100, crc32fast::hash(&bytes[..100]));
    }
}

fn fix_trailing_crc(bytes: &mut [u8]) {
    if let Some(at) = bytes.len().checked_sub(4) {
        put_crc(bytes, at, crc32fast::hash(&bytes[..at]));
    }
}

fn fix_snapshot_crcs(bytes: &mut [u8]) {
    if bytes.len() >= 44 {
        put_crc(bytes, 40, crc32fast::hash(&bytes[..40]));
    }
    fix_trailing_crc(bytes);
}
