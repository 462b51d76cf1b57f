//! The engine's knowledge of the result files. The store crate decides when they are written, and its caller does all I/O.
//!
//! ```text
//! apply ─▶ draft ── Seal ─▶ file ── indexed ─▶ its items may leave the table ── expired or dropped ─▶ dead
//! ```
//!
//! # Invariants
//!
//! * A key has at most one visible, live item. If the table has another value for the key, the key has no such item.
//! * An item is in the table until its file is indexed.
//! * The files, the tombstones and the hidden buckets are a function of the log. Replaying over a fuzzy snapshot converges.

mod buckets;
mod catalog;
mod loads;
mod scan_order;

pub(crate) use self::catalog::Lookup;
pub use self::catalog::{Catalog, File};
pub use self::loads::Loads;
