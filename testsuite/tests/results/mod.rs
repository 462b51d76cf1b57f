//! Results on disk, with real processes.
//!
//! The kill loop, the power-loss tests and the tests of several nodes also use result files: see `IdemdOptions::spilling`.

mod bad_bits;
mod compaction;
mod copies;
mod damage;
mod identical;
mod lifecycle;
mod live_verify;
mod many_files;
mod read_ahead;
mod rebalance;
mod repair_cost;
mod restore;
mod sabotage;
mod space;
mod space_of_replicas;
pub(crate) mod support;
mod tools;
