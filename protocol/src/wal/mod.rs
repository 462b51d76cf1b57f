//! The log's bytes: records (the same on every node), frames and segment headers (local to a node).

mod body_error;
pub mod frame;
mod horizon;
mod opcode;
mod packed_hash;
mod raw;
pub mod record;
pub mod scan;
pub mod segment_header;
mod sub_records;

pub use body_error::BodyError;
pub use frame::{FRAME_ALIGN, FRAME_HEADER_BYTES, FrameHeader, Salt, padded};
pub use opcode::{DeleteReason, EpochReason, Opcode};
pub use packed_hash::{HASH_BYTES_MAX, PackedHash, Pair};
pub use raw::{RawRecord, RecordError};
pub use record::{RECORD_BYTES_MAX, RECORD_HEADER_BYTES, Record, SubRecords};
pub use segment_header::{
    FORMAT_VERSION, FORMAT_VERSION_MIN, HeaderError, Predecessor, SECOND_COPY_OFFSET, SEGMENT_HEADER_BYTES,
    SegmentHeader, check_format, parse_segment_name, parse_snapshot_name, segment_name, snapshot_name,
};
pub use sub_records::SubRecordsBuf;
