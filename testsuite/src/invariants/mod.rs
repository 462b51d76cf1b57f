//! Properties of every correct build, one per file. Each file explains why the other checks do not imply its property.
//!
//! The checks return violations instead of panicking. The sabotage tests can thus assert that a broken build fails
//! them.

pub mod completed_has_deadline;
pub mod directory_synced_before_use;
pub mod reply_after_sync;
