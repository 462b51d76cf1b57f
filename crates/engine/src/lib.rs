//! The data commands: the keyspace, what each command changes, and when its reply may be sent.
//!
//! Start with [`Node::execute`](node::Node::execute). Commands about connections or the server process belong to the server.
//!
//! # Vocabulary
//!
//! * **record**: the effect of a command as the log stores it (`idem_protocol::wal`).
//! * **decide**: compute a command's reply and record without changing anything.
//! * **apply**: change the keyspace according to a record. Commands, recovery and replay use the same function.
//! * **lsn**: a byte position in the stream of records.
//! * **barrier**: the lsn up to which the log is synced, on this node and on all nodes that replies wait for.
//! * **stable**: last changed at or below the barrier. Reads of stable keys do not wait.
//! * **log time**: the time of the newest record. The server's clock is never behind it.
//! * **expired**: past its deadline. An expired entry is invisible, but stays in memory until a tick removes it.
//! * **live**: present and not expired.
//! * **item**: a completed IDEM record with a deadline. It goes into a result file, and later leaves the table ([`results`]).
//! * **foreign**: in a slot that this shard does not own. Commands never see a foreign key.
//!
//! # Invariants
//!
//! 1. Append order = apply order = lsn order. One call both appends and applies a record.
//! 2. Log space is reserved before the keyspace changes. Nothing is ever rolled back.
//! 3. Every reply carries the lsn that it depends on. Errors and misses do too, because they also reveal state.
//! 4. An entry is reported as expired, or removed, only once the log time has reached its deadline. A restart with an
//!    earlier wall clock therefore cannot revive it.
//! 5. `synced <= written <= appended`, asserted in [`watermark`].
//! 6. The live entries are a function of the records. The hash seed affects only iteration order and sampling.
//! 7. A lookup, such as GET or a BEGIN that finds a live record, allocates only in the output buffer.
//!
//! # Deliberately absent
//!
//! * Clocks, files, sockets, threads and entropy. They would make nodes diverge, and `clippy.toml` forbids them.
//! * Byte formats, which `idem_protocol` defines, and segments and syncs, which the [`Log`] trait hides.
//! * Locks and globals. The command thread owns the [`Node`].

mod abandoned;
pub mod barrier;
mod command_stats;
pub mod counters;
mod decide;
mod decision;
pub mod digest;
pub mod eviction;
pub mod group;
pub mod keyspace;
pub mod log;
pub mod node;
pub mod prefixes;
mod random;
pub mod request;
pub mod results;
mod session;
pub mod sliding;
pub mod snapshot;
pub mod space;
mod transaction;
pub mod transfer;
mod view;
pub mod watermark;

pub use abandoned::Abandoned;
pub use command_stats::{CommandStat, CommandStats};
pub use counters::Counters;
pub use decide::limits;
pub use eviction::{EvictionPolicy, MemoryLimit};
pub use keyspace::Keyspace;
pub use log::{Log, Reservation};
pub use node::{
    AuditedWrite, Destroyed, Host, NoHost, NodeConfig, NotImported, NotReplicated, PrefixFigures, Retry,
};
pub use request::Request;
pub use session::Session;
pub use space::{Space, Write};

// Test builds wrap the node in deliberate bugs. No other file of this crate tests the feature.
#[cfg(not(feature = "sabotage"))]
mod commit_hook;
#[cfg(not(feature = "sabotage"))]
pub(crate) use commit_hook::CommitHook;
#[cfg(not(feature = "sabotage"))]
pub use node::Node;

#[cfg(feature = "sabotage")]
mod sabotage;
#[cfg(feature = "sabotage")]
mod sabotaged_node;
#[cfg(feature = "sabotage")]
pub(crate) use sabotage::CommitHook;
#[cfg(feature = "sabotage")]
pub use {sabotage::Sabotage, sabotaged_node::SabotagedNode as Node};
