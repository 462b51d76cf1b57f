//! The tests of the shard crate. They share one executable.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod operator;
mod search;
