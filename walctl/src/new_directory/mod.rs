//! Turns a source's state into a new log with a new history, for `restore` and for a `repair` that cannot keep the old one.
//!
//! [`prepare`] builds the state and finds its loss, and only reads. The command then puts the result files that the plan
//! keeps into the directory. [`fill`] writes those of the log's tail, and ends with one snapshot and a new epoch.

mod expired;
pub(crate) mod plan;
mod prepare;
mod rebuild;
pub(crate) mod report;
pub(crate) mod write;

pub(crate) use prepare::{Prepared, Request, count_keys, fill, prepare};
