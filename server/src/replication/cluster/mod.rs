//! Connects the cluster rules ([`idem_replica::cluster`]) and the register ([`idem_cluster`]) to the core.
//!
//! ```text
//! Raft thread ── register, status ──▶ Coordinator ── new epoch ───▶ close links, store it, promote or follow
//! link threads ── acks, heartbeats ─▶      │ ──────── committed ───▶ barrier
//! Raft thread ◀── proposals ───────────────┘ ──────── service ─────▶ run, pause or refuse commands
//! ```
//!
//! This module makes no decision about roles or members.

mod changes;
mod drive;
mod overview;
mod state;

pub use changes::Change;
pub(crate) use overview::{NodeRow, Overview};
pub(crate) use state::Admission;
pub use state::{Cluster, ClusterParts};
