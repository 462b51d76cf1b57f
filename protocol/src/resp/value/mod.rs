//! Decoded replies, for clients and tests.

mod decoder;
mod tree;

pub use decoder::{ReplyDecoder, ReplyLimits};
pub use tree::Value;
