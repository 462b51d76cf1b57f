//! The Raft thread. `node` has its loop. `forming`, `election` and `voters` hold the decisions, without I/O.

mod convert;
mod election;
mod file;
mod forming;
mod handle;
mod image;
mod inbound;
mod link;
mod log;
mod mailbox;
mod message;
mod network;
mod node;
mod peers;
mod report;
mod running;
mod runtime;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod voters;

pub use handle::{Consensus, read_identity};
