//! Key prefixes, by which an operator tells the teams of one server apart.
//!
//! Each key belongs to the longest listed prefix that it begins with, or else to `*`. A prefix has its own figures, and
//! may limit its pending operations. Without a list, no key has a prefix, and nothing is counted.
//!
//! # Invariants
//!
//! 1. Prefixes are configuration. No record names them, and only the decision of BEGIN reads a limit. A replica, a
//!    recovery and a slot move therefore accept every record.
//! 2. The names are fixed before the first key, because counting all keys again would block the clients. Limits can change.

mod activity;
mod counts;
mod list;
mod trie;

pub(crate) use self::activity::Activities;
pub use self::activity::Activity;
pub use self::counts::{MemoryCounts, PendingCounts};
pub use self::list::{KeyPrefix, KeyPrefixes};
