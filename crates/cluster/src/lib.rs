//! The decisions of a node about roles, epochs, links and failovers.
//!
//! [`role`] is the state machine that the server and the simulator drive. [`failover`] has the rules of a cluster, and
//! [`register`] has the values that its nodes share.
//!
//! This crate does no I/O and reads no clock. The crate `idem-raft` stores the register and carries the nodes' reports.
//!
//! # Invariants
//!
//! 1. Every member has every committed record on disk. The primary asserts this for its own disk.
//! 2. A node stores an epoch before it acts in it, and no link outlives its epoch.
//! 3. Only an elected node begins an epoch, and it does so once.
//!
//! Assertions check only the node's own state, never a register, a report or an ack. The model search and the simulator
//! check the first invariant across nodes.

#![forbid(unsafe_code)]

pub mod failover;
pub mod register;
pub mod role;
