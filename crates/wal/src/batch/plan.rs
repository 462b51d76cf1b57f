//! The input and output types of the batch.

use idem_protocol::wal::SEGMENT_HEADER_BYTES;
use idem_protocol::{HistoryEntry, Lsn, UnixMs};

/// The end of the log, from which a batch continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The newest segment's first lsn.
    pub segment_first: Lsn,
    /// The file length of that segment. All bytes from `offset` on are zeroed and synced.
    pub segment_bytes: u64,
    /// The file offset of the next frame.
    pub offset: u64,
    /// The log's end.
    pub lsn: Lsn,
    /// Whether its last frame is a proof frame.
    pub ends_with_proof: bool,
    /// CRC of the record that ends at `lsn`, 0 at lsn 0.
    pub last_record_crc: u32,
    /// Time of that record.
    pub log_time: UnixMs,
}

impl Position {
    /// The start of an empty segment of length `segment_bytes`, with no known record before it.
    pub const fn empty(first: Lsn, segment_bytes: u64) -> Position {
        Position {
            segment_first: first,
            segment_bytes,
            offset: SEGMENT_HEADER_BYTES as u64,
            lsn: first,
            ends_with_proof: false,
            last_record_crc: 0,
            log_time: UnixMs::ZERO,
        }
    }
}

/// A zeroed, synced file that will become a segment: `wal/spare-<number>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spare {
    /// The number in the file name.
    pub number: u32,
    /// The file length.
    pub bytes: u64,
}

/// The segment that receives a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The current segment.
    Here,
    /// This spare, which becomes the next segment.
    Spare(Spare),
}

/// One frame to be written.
#[derive(Clone, Debug)]
pub struct Group {
    /// The frame: 32 bytes for the header, the records, zeros up to a multiple of 8.
    pub bytes: Vec<u8>,
    /// Lsn of the first record.
    pub first: Lsn,
    /// Lsn after the last record.
    pub end: Lsn,
    /// The number of records, at least 1.
    pub count: u32,
    /// CRC-32 of the record bytes alone.
    pub crc: u32,
    /// The group holds only Clock records and needs no proof frame.
    pub clock_only: bool,
    /// The epochs that begin in this group.
    pub epochs: Vec<HistoryEntry>,
    /// Another group is already queued after this one. A single sync after the last group covers both.
    pub followed: bool,
    /// A link sends this group from the disk during its sync, so the wal thread also reports the write.
    pub has_reader: bool,
    /// The segment that receives the frame.
    pub placement: Placement,
}

/// Why a reservation failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotReserved {
    /// The open group must be taken first.
    GroupFull,
    /// A spare must be created first.
    NeedsSpare {
        /// The minimum file length.
        bytes: u64,
    },
}

/// The space for completions that remains after the open group and its reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Headroom {
    /// A completion spare remains.
    Spare,
    /// No such spare remains, but the group's segment keeps as many free bytes.
    Segment,
    /// Less space remains.
    Insufficient,
}
