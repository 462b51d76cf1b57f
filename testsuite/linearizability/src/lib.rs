//! Records what clients see of real clusters under faults, and lets Porcupine judge that history.
//!
//! This crate does not know which replies are correct. Only the Go program in `checker/` does.
//! `docs/internals/linearizability.md` explains what a run proves.

#![forbid(unsafe_code)]

mod checker;
mod client;
mod command;
mod deployment;
mod faults;
mod history;
mod keys;
mod run;
mod workload;

pub use checker::{Checker, Verdict};
pub use run::run;
pub use workload::Workload;
