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
mod discovery;
mod drive;
mod overview;
mod service_names;
mod state;

pub use changes::Change;
pub(crate) use overview::{ClusterState, NodeRow, NodeState, Overview};
pub(crate) use state::Admission;
pub use state::{Cluster, ClusterParts};
