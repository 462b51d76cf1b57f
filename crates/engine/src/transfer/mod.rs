//! Copies the keys of some slots from one shard to another, and removes them. The shard crate decides when.
//!
//! The source sends the present state of a key, not its changes. The target therefore needs no earlier state, and a
//! key that changes a thousand times between two batches is sent once.

mod export;
mod import;

pub(crate) use export::Export;
pub use export::{ExportBacklog, KeyBatch};
pub(crate) use import::{merged_horizon, shifted};
