//! Codecs for RESP2 and RESP3, the Redis wire protocol.
//!
//! # Vocabulary
//!
//! * A **request** is an array of bulk strings, or an *inline* command (a line of words). [`decode::Decoder`] finds the
//!   arguments of an array without copying them.
//! * [`Args`] is the borrowed argument list of one request. Argument 0 is the command name.
//! * The server builds a **reply** as an [`encode::Reply`]. Tests decode it into an owned [`value::Value`].
//! * [`Protocol`] is a connection's version: RESP2 until the client sends `HELLO 3`.
//!
//! # Invariants
//!
//! * No input causes a panic. Memory grows with the bytes received, never with a declared count or length.
//! * Fragmentation does not change any result or error.
//! * A protocol error is final: a failed decoder repeats its error.
//!
//! # Deliberately absent
//!
//! Sockets, connection buffers, command semantics, and the types of RESP3 that the server does not send.

mod args;
pub mod decode;
pub mod encode;
mod error;
mod inline;
pub(crate) mod number;
mod queue;
pub mod value;

pub use args::Args;
pub use encode::Protocol;
pub use error::ProtocolError;
pub use queue::{ArgsQueue, QueueFull};
