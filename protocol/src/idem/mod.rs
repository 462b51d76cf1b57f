//! The IDEM record: its encoding, its state transitions and its fencing token.

mod fence;
mod record;
pub mod transition;

pub use fence::{FenceError, fencing_token};
pub use record::{
    FORMAT_VERSION, HEADER_BYTES, IdemError, IdemRecord, IdemState, MAGIC, RESULT_BYTES_MAX, TOKEN_BYTES_MAX,
    TTL_MS_CEILING, TTL_MS_MAX,
};
