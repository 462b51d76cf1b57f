//! Clusters of real processes, and their faults.
//!
//! ```text
//! let mut cluster = Cluster::three(&options());
//! let old = cluster.primary();
//! cluster[old].kill();
//! assert_eq!(cluster[cluster.primary()].ask("SET k v"), "OK");
//! cluster[old].start();
//! cluster.stop_and_compare();
//! ```
//!
//! The nodes have the server's default timeouts, so an overloaded machine can cause a failover or a removal at any time.
//! A test waits for the state that it needs. If it cannot, it uses [`Timeouts::PATIENT`] and says why.

mod deployment;
mod lan;
mod network;
pub mod outage;
mod scripted;
mod slow;
mod timeouts;
mod writers;

pub use deployment::{Cluster, WITNESS};
pub use lan::Lan;
pub use network::{Network, Traffic};
pub use timeouts::Timeouts;

pub use crate::env::is_long;
pub use crate::writers::Writers;
