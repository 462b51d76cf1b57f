//! The replication link: `IDEMREPL 1` on the client port, `+OK`, then `length u32, type u8, body` in both directions.
//!
//! The length includes the type byte. The decoder checks it against the type's limit before the body arrives, so a peer
//! cannot force a large allocation.

mod codec;
mod message;

pub use codec::{HISTORY_MAX, LOG_DATA_BYTES_MAX, MESSAGE_BYTES_MAX, ReplError, decode, encode};
pub use message::{Hello, HelloEpoch, LinkKind, Message};
