//! The decisions of a node about roles, epochs, links and failovers.
//!
//! [`role`] is the state machine that the server and the simulator drive. [`failover`] has the rules of a cluster, and
//! [`register`] has the values that its nodes share.
//!
//! This crate does no I/O and reads no clock. The crate `idem-raft` stores the register and carries the nodes' reports.

#![forbid(unsafe_code)]

pub mod failover;
pub mod register;
pub mod role;
