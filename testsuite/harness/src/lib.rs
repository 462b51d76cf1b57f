//! Starts the real programs for tests: single servers, clusters and shards, with their clients and faults.
//!
//! The crate links no code of the server, so it compiles early. The tests of all programs and clients share it.
//!
//! # Invariants
//!
//! * Every wait has a timeout, and waits for an event where one exists ([`wait`]).
//! * Random choices come from a seed. A failing test keeps its directory and prints the command that repeats it
//!   ([`testdir`]).
//! * No test skips itself. A missing tool fails the test ([`require`]).
//! * The harness panics when it cannot continue. Outcomes under test, such as a refused start, are returned as values.

#![forbid(unsafe_code)]

pub mod alias;
pub mod callers;
pub mod certificates;
pub mod clients;
pub mod cluster;
pub mod contract;
pub mod docs;
pub mod editors;
pub mod env;
pub mod files;
pub mod http;
pub mod ledger;
pub mod model;
pub mod nodes;
pub mod pair;
pub mod process;
pub mod progress;
pub mod require;
pub mod rng;
pub mod shards;
pub mod site;
mod stall;
pub mod testdir;
pub mod wait;
pub mod walctl;
pub mod writers;
