//! A frame: one group commit, one write, one sync. Local to a node.
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 4 | magic `IFRM` |
//! | 4 | 4 | payload length (whole records) |
//! | 8 | 8 | lsn of the first record |
//! | 16 | 8 | synced lsn: the written position when the last successful sync was *called* |
//! | 24 | 4 | record count; bit 31 = proof frame |
//! | 28 | 4 | CRC-32 over the segment's 8 salt bytes, then bytes 0–27 |
//! | 32 | … | records; frames start at multiples of 8, padding is zero |
//!
//! Each segment has a random salt. Client values and stale file contents therefore cannot pass as a frame.

use crate::Lsn;
use crate::cursor::{u32_at, u64_at};

/// Bytes before the records.
pub const FRAME_HEADER_BYTES: usize = 32;
/// Frames start at multiples of this.
pub const FRAME_ALIGN: u64 = 8;
/// The first four bytes of a frame.
pub const MAGIC: [u8; 4] = *b"IFRM";

const PROOF: u32 = 1 << 31;

/// A segment's random input to its frame header checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Salt(pub [u8; 8]);

/// The header of a group of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    /// Bytes of whole records that follow.
    pub payload_bytes: u32,
    /// The lsn of the first record.
    pub lsn: Lsn,
    /// This node's written position when its last successful sync was called.
    pub synced: Lsn,
    /// How many records follow, below 2^31.
    pub count: u32,
    /// A proof frame is an empty frame at the end of an idle log. Its `synced` is durability evidence for the last group.
    pub is_proof: bool,
}

/// Rounds `bytes` up to a multiple of 8, saturating on overflow.
pub const fn padded(bytes: u64) -> u64 {
    bytes.saturating_add(FRAME_ALIGN - 1) / FRAME_ALIGN * FRAME_ALIGN
}

impl FrameHeader {
    /// The header of a proof frame at `end`.
    pub const fn proof(end: Lsn, synced: Lsn) -> Self {
        FrameHeader {
            payload_bytes: 0,
            lsn: end,
            synced,
            count: 0,
            is_proof: true,
        }
    }

    /// Encodes the header for a segment with this salt.
    ///
    /// # Panics
    /// If `count` is 2^31 or more.
    pub fn encode(&self, salt: Salt) -> [u8; FRAME_HEADER_BYTES] {
        assert!(self.count < PROOF, "a group has fewer than 2^31 records");
        let mut out = [0; FRAME_HEADER_BYTES];
        out[..4].copy_from_slice(&MAGIC);
        out[4..8].copy_from_slice(&self.payload_bytes.to_le_bytes());
        out[8..16].copy_from_slice(&self.lsn.get().to_le_bytes());
        out[16..24].copy_from_slice(&self.synced.get().to_le_bytes());
        let count = self.count | if self.is_proof { PROOF } else { 0 };
        out[24..28].copy_from_slice(&count.to_le_bytes());
        let crc = header_crc(salt, &out[..28]);
        out[28..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the header at the start of `bytes`. Returns `None` if it is incomplete, or its magic or checksum is
    /// wrong.
    pub fn decode(bytes: &[u8], salt: Salt) -> Option<Self> {
        let bytes = bytes.get(..FRAME_HEADER_BYTES)?;
        if bytes[..4] != MAGIC || u32_at(bytes, 28) != header_crc(salt, &bytes[..28]) {
            return None;
        }
        let count = u32_at(bytes, 24);
        Some(FrameHeader {
            payload_bytes: u32_at(bytes, 4),
            lsn: Lsn::new(u64_at(bytes, 8)),
            synced: Lsn::new(u64_at(bytes, 16)),
            count: count & !PROOF,
            is_proof: count & PROOF != 0,
        })
    }

    /// The lsn after the last record, or `None` on overflow.
    pub fn end(&self) -> Option<Lsn> {
        self.lsn.checked_plus(u64::from(self.payload_bytes))
    }

    /// Header, records and padding, in bytes.
    pub fn frame_bytes(&self) -> u64 {
        padded(FRAME_HEADER_BYTES as u64 + u64::from(self.payload_bytes))
    }
}

fn header_crc(salt: Salt, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&salt.0);
    hasher.update(bytes);
    hasher.finalize()
}
