//! Writes snapshot files.
//!
//! A snapshot is *fuzzy*: the server collects its items between commands. Replaying the log from its start lsn gives
//! the exact state.
//!
//! This module writes and syncs the file under a temporary name. [`crate::housekeeping`] publishes it once the log is
//! durable up to the snapshot's end. [`crate::reader::snapshot`] reads it.

pub mod write;

pub use write::{FinishedSnapshot, SNAPSHOT_TEMPORARY_SUFFIX, SnapshotWriter};
