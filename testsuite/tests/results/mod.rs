//! Results on disk, with real processes.
//!
//! The kill loop, the power-loss tests and the tests of several nodes also spill: see `IdemdOptions::spilling`.

mod copies;
mod damage;
mod lifecycle;
mod sabotage;
mod space;
pub(crate) mod support;
mod tools;
