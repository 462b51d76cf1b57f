//! The rules of a replication link, and the types in which a link reports to its owner.
//!
//! [`feeder`] is the primary's side, and [`follower`] is the replica's side. Both compare the two logs with [`history`].
//! `idem-replica` connects them to sockets and files. `idem-cluster` decides which links exist, and takes their [`LinkEvent`]s.
//!
//! # Invariants
//!
//! * `replica durable ≤ received ≤ sent`. The follower asserts this for its own acks, and the feeder rejects an ack beyond what it has sent.
//! * A replica continues only if its log is a prefix of the primary's log. Both sides check this.
//! * The follower passes on only whole records with a valid CRC, layout, lsn and time.
//!
//! # Deliberately absent
//!
//! Sockets, files, threads and clocks.

#![forbid(unsafe_code)]

mod error;
mod event;
pub mod feeder;
pub mod follower;
pub mod history;
mod inbox;
mod node_list;
mod progress;
mod reconnect;

pub use error::{LinkError, Refusal, sanitize};
pub use event::LinkEvent;
pub use feeder::SourceRole;
pub use follower::Fence;
pub use inbox::Inbox;
pub use node_list::NodeList;
pub use progress::Progress;
pub use reconnect::{reconnect_delay, recopy_delay};
