//! Copies a primary's log to its replicas, byte for byte and at the same lsns.
//!
//! ```text
//!  primary                                          replica or `walctl fetch`
//!  log on disk ─▶ sender ─▶ Feeder ══ link ══ Follower ─▶ Receiver ─┬─▶ the caller's log
//!  the owner ◀─── acks ◀──────┘                                     └─▶ first_copy ─▶ next/ ─▶ install
//! ```
//!
//! [`feeder`], [`follower`] and [`history`] come from `idem-link`, and hold the rules. [`sender`] and [`receiver`] drive
//! them on one thread per link, because reading the log and writing a copy block on the disk. The server takes over a link that needs
//! no disk: a streaming [`receiver`], and the [`direct`] sender of a current replica. [`log_stream`] decides when a sender changes threads.
//!
//! # Invariants
//!
//! * `replica durable ≤ sent ≤ the primary's barrier`. Outside a cluster, a replica never holds a record that its primary has not synced.
//!   Only the nodes of a cluster receive records earlier, because the barrier waits for them.
//! * A slow replica reads from the log on disk. It costs the primary one frame and one message of memory.
//! * A copy is committed only if it has every result file that is live at its end.
//! * A copy replaces a log that has more records only on a cluster node, and that log then moves to `diverged/`.
//!
//! # Deliberately absent
//!
//! The crate knows no RESP commands and no keyspace. It does not decide which node is the primary.

#![forbid(unsafe_code)]

mod backlog;
mod cursor;
pub mod direct;
mod download;
pub mod first_copy;
pub mod install;
mod link;
pub mod log_stream;
mod platform;
pub mod receiver;
pub mod repair;
mod result_files;
pub mod sender;

pub use backlog::Backlog;
pub use idem_link::{
    Fence, Inbox, LinkError, LinkEvent, NodeList, Progress, Refusal, feeder, follower, history,
    reconnect_delay, recopy_delay,
};
pub use idem_protocol::Address;
pub use link::{Link, LinkHandle};

/// A file with this name marks a directory as a backup. walctl writes it, and the server refuses to start beside it.
pub const BACKUP_MARKER: &str = "backup.txt";
