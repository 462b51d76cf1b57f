//! Result files: their names and bytes, and the requests to write and read them.
//!
//! A Seal record ends a *span* of the log. Each put of a completed IDEM record with a deadline is an *item*. A file holds
//! the items of one span and one *class* of lifetimes. Its name and its bytes depend only on the log.
//!
//! ```text
//! item … | key block … | counts block | directory: the offset of each block, and then its own offset
//! ```

mod builder;
mod file;
mod item;
mod keys;
mod requests;

pub use self::builder::FileBuilder;
pub use self::file::{Checksum, ListedFile};
pub use self::item::{Bucket, Item, ItemError};
pub use self::keys::{Counts, KeyEntry, decode_counts, decode_keys};
pub use self::requests::{Answer, Budget, FileOp, Filters, Read, Select, Stored, Value};
pub use crate::place::{FileId, Place};
