//! Pub/Sub over real sockets: delivery, order, encoding, and limits for slow subscribers.
//!
//! `sabotage.rs` tests that a message waits for the sync of its publisher's earlier writes.

mod bytes;
mod delivery;
mod limits;
mod support;
