//! The threads, sockets and files that perform the effects of [`idem_cluster::role`].
//!
//! ```text
//! primary:  group ─▶ backlog ─▶ direct link ══▶ … ack ══▶ Report ─▶ the state machine
//!           Effect::Advance ─▶ sender thread, for any replica but a current cluster node
//! replica:  direct link ─▶ Report ─▶ inbox ─▶ Node::replicate ─▶ wal thread ─▶ Effect::Advance ─▶ ack
//! ```

mod address;
mod backups;
mod control;
mod direct;
mod links;
mod peer_port;
mod receiver;
mod report;

pub(crate) use address::{announced_address, is_own_address};
pub(crate) use backups::{Backups, Confirmation};
pub use control::ControlStore;
pub(crate) use links::Links;
pub(crate) use peer_port::{PeerEvent, PeerPort};
pub(crate) use receiver::copy_params;
pub(crate) use report::Report;
