//! Writes, reads and indexes result files. `idem_protocol::results` defines their bytes.
//!
//! A start calls [`inspect`] before its verdict, and [`Results::open`] after it. One thread owns [`Results`], and any thread
//! can use a [`Reader`]. Tools use [`Writer`] and [`ResultFile`], which need no index. The crate has no threads, clocks or entropy.
//!
//! # Invariants
//!
//! * An index has all keys of every file that it names, even of a forgotten one. A truncation can revive that file.
//! * Exactly one index *serves* each live file. At a start, it is the valid index with the highest number.
//!   Lookups ignore all other entries. An index that serves no file is removed.
//! * An index is synced before it gets its name. A power loss can lose a new index, but cannot tear it.
//! * A failed read gives a doubt or a lost value, never a miss.
//!
//! # The bytes of an index
//!
//! `index/<number>.idx` is a stream that is cut into pages of 4 KiB. Only the last page can be shorter.
//! Integers are little-endian. Zeros pad each header and summary to a multiple of 16 bytes, so no entry spans pages.
//!
//! ```text
//! page     4,080 bytes of the stream | salt u64 | page number u32 | CRC-32 of all that
//! stream   "IDEMIDX2" | length of the header u64 | header | part …
//! header   hash key [16] | hash bits u32 | parts u64 | files u64 | each file as a snapshot lists it, by first position
//! part     entries u64 | length of the summary u64 | entry …, ascending | summary
//! entry    u128, from the highest bit: hash (64) | address (56) | size hint (8)
//! summary  fences u64 | fence u64 … | twice: seed, segment length, count × length u64 | cell u16 …
//! ```
//!
//! * The *hash* is SipHash-1-3 of the database and the key. It belongs to part `hash × parts ÷ 2⁶⁴`.
//! * The *salt* is a hash of the index's number and header.
//! * The *address* is the item's offset, plus the lengths of the earlier files in the header.
//! * An item with the *size hint* `h` has at most `(9 + h % 8) << (h / 8)` bytes.
//! * A *fence* is the part's first hash in a page. The filter after the fences has no cells if its construction failed.

#![forbid(unsafe_code)]

mod fault;
mod file;
mod filter;
mod index;
mod inspect;
mod merge;
mod output;
mod pages;
mod part;
mod policy;
mod reader;
mod results;
mod upkeep;
mod writer;

#[cfg(test)]
mod tests;

pub use fault::Fault;
pub use file::{ResultFile, has_keys, read_counts};
pub use index::Params;
pub use inspect::{Inspection, inspect, inspect_again};
pub use reader::Reader;
pub use results::Results;
pub use writer::Writer;
