//! Connects [`idem_replica`] to the core.
//!
//! Each link has a thread, which reports through [`Event::Link`](crate::core::events::Event::Link). Only the core
//! changes the role, appends records and commits a copy. It ignores the events of a link that it has stopped.
//!
//! ```text
//! primary:  barrier moves ─▶ sender thread ══▶ … ack ══▶ Members ─▶ WAIT, CLIENT DURABILITY
//! replica:  receiver thread ─▶ Node::replicate ─▶ wal thread syncs ─▶ receiver thread acks
//! ```

mod address;
pub mod cluster;
mod lag;
mod primary;
mod replica;
mod role;
mod state;
mod threads;

pub(crate) use address::{announced_address, is_own_address};
pub use state::{LinkState, Replication, Upstream};
pub use threads::LinkEvent;
pub(crate) use threads::copy_params;
