//! Recovery tests: write a real log, crash or damage it, then check the verdict and the next start.
//!
//! `node` and `logs` are the fixtures. `started` and `refused` cover each row of the recovery table with hand-picked
//! damage. `corruption` damages every byte, and `histories` runs seeded sequences of crashes.

#![allow(clippy::unwrap_used, reason = "test helpers outside of test functions")]

mod cluster_start;
mod corruption;
mod histories;
mod logs;
mod node;
mod older_format;
mod refused;
mod result_files;
mod rewind;
mod scrub;
mod space;
mod started;
mod temporary_names;
mod times;
mod unfinished;
mod warnings;
