//! The decisions about the data on disk: Seals, snapshots, the removal, compaction and repair of result files, and space.
//!
//! [`Store`] is a state machine without I/O. The server and the simulator both drive it, and neither decides anything.
//!
//! ```text
//! Event ─▶ Store::handle ─▶ Store::advance ─▶ records in the log, items released from the table
//!   ▲                             │
//!   └──── the caller's I/O ◀── Effect
//! ```
//!
//! Only [`disk`] does I/O, through the `Storage` trait. It holds the blocking steps that both callers share.
//!
//! # Invariants
//!
//! * An item leaves the table only after its file is synced and indexed.
//! * A snapshot begins only after the files below its start are synced. It is published only after the log is synced to its end.
//! * A listed file is removed only while the disk lacks space, and never so that a key becomes a miss. `removal.rs` has the rule.
//! * A write waits only for work that is under way. If that work fails, the write gets `MISCONF` instead.
//! * At most one job, snapshot, removal, read and repair run at a time, and the caller answers each exactly once.

#![forbid(unsafe_code)]

mod budget;
mod compaction;
pub mod disk;
mod log;
mod messages;
mod move_watch;
mod removal;
mod repair;
mod snapshots;
mod space;
mod store;
mod turn;
mod writing;

pub use budget::IoBudget;
pub use idem_engine::Space;
pub use log::StoreLog;
pub use messages::{Effect, Event, Inputs, Job, Report, Settings};
pub use space::FreeSpace;
pub use store::{Inventory, Store};
