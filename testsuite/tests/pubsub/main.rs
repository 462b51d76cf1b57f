//! Pub/Sub over real sockets: delivery, order, encoding, and limits for slow subscribers.
//!
//! `sabotage.rs` tests that a message waits for the sync of its publisher's earlier writes.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod bytes;
mod delivery;
mod limits;
mod support;
