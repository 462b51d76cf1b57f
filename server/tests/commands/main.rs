//! Tests of the server commands, run in process without sockets or disk.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod clients;
mod config;
mod info;
mod monitoring;
mod pubsub;
mod ranges;
mod session;
mod support;
