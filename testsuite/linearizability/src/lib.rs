//! Records what clients see of real clusters under faults, and lets Porcupine judge that history.
//!
//! The clients send the harness's workload, and its model judges every key. Porcupine, in `checker/`, is the outside judge
//! of the keys for which no time ends.
//! `docs/internals/linearizability.md` explains what a run proves.

#![forbid(unsafe_code)]

mod checker;
mod client;
mod deployment;
mod faults;
mod history;
mod run;
mod workload;

pub use checker::{Checker, Verdict};
pub use run::run;
pub use workload::Workload;
