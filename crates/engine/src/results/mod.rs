//! The engine's knowledge of the result files. The store crate decides when they are written, and its caller does all I/O.
//!
//! ```text
//! apply ─▶ draft ── Seal ─▶ file ── indexed ─▶ its items may leave the table ── expired or dropped ─▶ dead
//! ```
//!
//! Old results leave the table, so a key that the table lacks can still be in a file. A lookup can then go wrong in two
//! ways. A false miss lets an operation run again. A false hit revives a result that a client has deleted or replaced,
//! because a file never changes.
//!
//! **No false miss.** An item stays in the table until its file is indexed, and from then on the filters report its key.
//! Other commands run while a command waits for its read, so a newer item can come and leave the table meanwhile. Each
//! answer therefore names the index that it has searched, and `Catalog::judge` asks again if a later file may have the key.
//! An unreadable file that may have a live item gives an error instead of a miss, until the file's last deadline.
//!
//! **No false hit.** The record that edits a key also carries a Tombstone for the key's live item. A flush or a move hides
//! whole buckets below its position instead. A key thus has at most one visible, live item, and none while the table has
//! another value for it. The catalog checks an item's visibility when the command is decided, and not when the item is
//! read, so an old answer cannot bring it back.
//!
//! The files, the tombstones and the hidden buckets are a function of the log, so a replay over a fuzzy snapshot converges.
//! The cost is that every write must look up its keys first, possibly on the disk, and that a tombstone uses memory until
//! its file dies.

mod buckets;
mod catalog;
mod loads;
mod scan_order;

pub(crate) use self::catalog::Lookup;
pub use self::catalog::{Catalog, File};
pub use self::loads::Loads;
