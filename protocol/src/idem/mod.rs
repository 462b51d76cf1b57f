//! The IDEM record: its encoding and its state transitions.

mod record;
pub mod transition;

pub use record::{
    FORMAT_VERSION, HEADER_BYTES, IdemError, IdemRecord, IdemState, MAGIC, RESULT_BYTES_MAX, TOKEN_BYTES_MAX,
    TTL_MS_CEILING, TTL_MS_MAX,
};
