//! Runs three nodes and a backup through many retentions under random faults, and looks for leaks.
//!
//! The load is steady and every record ends, so after a few retentions each resource must stay level. A restart would hide
//! a leak. The backup and one node, the *survivor*, are therefore never killed, and only these two are measured.
//! The harness's model judges the replies.
//!
//! | file | subject |
//! |---|---|
//! | `run`, `report` | the order of the steps, and the verdict |
//! | `deployment`, `backup` | the processes, and their scaled-down sizes |
//! | `load`, `faults` | what happens to them |
//! | `resources`, `growth` | what the run measures, and which leaks it can see |
//!
//! # Deliberately absent
//!
//! * Overlapping faults, slow disks and shards. `testsuite/linearizability` has them.
//! * Merges, because the model's merged results last for decades.
//! * TLS, logins, and the backup's uploads.

#![forbid(unsafe_code)]

mod backup;
mod deployment;
mod faults;
mod growth;
mod load;
mod report;
mod resources;
mod run;

pub use report::Report;
pub use run::{Plan, run};
