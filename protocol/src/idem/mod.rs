//! The IDEM record: its encoding, its state transitions, its owner and its fencing token.

mod fence;
pub mod keep;
mod label;
pub mod merge;
pub mod owner;
mod record;
mod state;
pub mod transition;

pub use fence::{FenceError, fencing_token};
pub use label::{LABEL_BYTES_MAX, Label};
pub use record::{
    FORMAT_VERSION, HEADER_BYTES, IdemError, IdemRecord, MAGIC, NEW_KEY_BYTES_MAX, RESULT_BYTES_MAX,
    TOKEN_BYTES_MAX, TTL_MS_CEILING, TTL_MS_MAX,
};
pub use state::{IdemState, Kept, Origin};
