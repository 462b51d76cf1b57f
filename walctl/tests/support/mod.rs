//! Builds small logs with the real writer, and runs walctl on them.

#![allow(unreachable_pub, reason = "the tests import these helpers with a glob")]

pub mod fixtures;
pub mod follow;
mod log;
pub mod memory;
pub mod model;
pub mod rebuild;
mod run;
pub mod snapshots;

pub use log::*;
pub use run::*;
