//! Tests of the client with a real server and with `MemoryStore`.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod commands;
mod confirming;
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
mod labels;
mod operations;
mod owners;
mod recording;
mod restarts;
mod retries;
mod security;
mod storage;
mod support;
mod sweep;
