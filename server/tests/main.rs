//! The integration tests of the server.
//!
//! Cargo does not discover files in this directory. A new file needs a line here.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod commands;
mod config;
mod output_buffer;
mod process_clients;
mod process_config;
mod process_dev;
mod process_hostile;
mod process_recovery;
mod process_snapshots;
mod process_start;
mod results_on_disk;
mod simulated;
mod support;
mod transactions_on_disk;
