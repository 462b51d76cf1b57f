//! Tests of the client with a real server and with `MemoryStore`.
//!
//! Tests start their own server. With `IDEM_TEST_ADDR=host:port`, they use that server with a unique key prefix and
//! remove their keys afterwards. Tests that kill the server always start their own.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod commands;
mod connections;
mod contract;
mod disconnects;
mod examples;
mod executor;
mod executor_faults;
mod failovers;
mod failures;
mod guide;
mod hold;
mod identity;
mod instrumentation;
mod operations;
mod recording;
mod restarts;
mod retries;
mod security;
mod settling;
mod storage;
mod support;
