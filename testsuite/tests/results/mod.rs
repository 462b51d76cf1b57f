//! Results on disk, with real processes.
//!
//! The kill loop, the power-loss tests and the tests of several nodes also use result files: see `IdemdOptions::spilling`.

mod bad_bits;
mod compaction;
mod copies;
mod identical;
mod many_files;
mod damage;
mod lifecycle;
mod sabotage;
mod space;
pub(crate) mod support;
mod tools;
