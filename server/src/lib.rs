//! `idemd`, the server: configuration, connections, server commands and the core loop.
//!
//! A command travels from [`conn`] through [`commands`] to the engine. [`core`] submits its record to the wal thread.
//!
//! # Vocabulary
//!
//! * **shard**: one thread with one keyspace, one log and one port ([`core::Shard`]).
//! * **core**: the mutable state of a shard. One task at a time borrows it briefly.
//! * **client**: the state of a connection that the core can see. The socket and buffers stay in [`conn`].
//! * **barrier**: the lsn up to which the log is as durable as `appendfsync` promises.
//!
//! # Invariants
//!
//! 1. A reply is sent only after the barrier has reached the lsn that it depends on ([`output_buffer`]).
//! 2. The core is never borrowed across an await.
//! 3. A slow client blocks no other client. Client memory ([`clients`]) and sockets ([`connection_limits`]) are bounded.
//! 4. A failed sync ends the process immediately ([`exit`]).
//! 5. Startup changes nothing on disk until the configuration is valid and the port is bound ([`startup`]).
//!
//! # Deliberately absent
//!
//! * Data commands (`idem_engine`), byte formats (`idem_protocol`) and recovery (`idem_wal`).
//! * Locks and globals. A second shard would be a second thread.
//! * Environment variables, except those that systemd sets. All options come from flags and one file.

#![forbid(unsafe_code)]

pub mod acl;
pub mod client;
pub mod client_state;
pub mod clients;
pub mod clock;
pub mod commands;
pub mod config;
pub mod conn;
pub mod connection_limits;
pub mod core;
mod descriptors;
mod entropy;
pub mod exit;
pub mod listener;
pub mod liveness;
pub mod logging;
pub mod login;
mod metrics;
pub mod monitoring;
pub mod output_buffer;
pub mod pause;
pub mod procfs;
pub mod pubsub;
pub mod query_buffer;
pub mod reload;
pub mod replication;
pub mod shutdown;
pub mod snapshotter;
pub mod socket;
pub mod startup;
pub mod stats;
pub mod stopwatch;
mod systemd;
pub mod time_slice;
mod unix_socket;
