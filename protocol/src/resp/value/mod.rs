//! Decoded replies, for tests and the demo. The programs use the `redis` crate instead.

mod decoder;
mod tree;

pub use decoder::ReplyDecoder;
pub use tree::Value;
