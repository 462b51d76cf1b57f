//! The threads, sockets and files that perform the effects of [`idem_cluster::role`]. Nothing here decides anything.
//!
//! ```text
//! primary:  Effect::Advance ─▶ sender thread ══▶ … ack ══▶ Report ─▶ the state machine
//! replica:  receiver thread ─▶ Report ─▶ inbox ─▶ Node::replicate ─▶ wal thread ─▶ Effect::Advance ─▶ ack
//! ```

mod address;
mod control;
mod links;
mod peer_port;
mod receiver;

pub(crate) use address::{announced_address, is_own_address};
pub use control::ControlStore;
pub(crate) use links::Links;
pub(crate) use peer_port::{PeerEvent, PeerPort};
pub(crate) use receiver::{Report, copy_params};
