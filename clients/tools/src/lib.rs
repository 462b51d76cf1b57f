//! The client with which idemctl and `walctl merge` reach running servers. Both tools therefore take the same addresses and
//! flags, find the same primary, and give the same errors.
//!
//! ```text
//! dialer ─────────▶ survey ─────────▶ deployment ─────────▶ primary
//! (one connection,  (asks every node   (the flags; repeats   (retries through
//!  login and TLS)    for its state)     the survey)           a failover)
//! ```
//!
//! # Invariants
//!
//! * The password goes only to the given addresses, to their voters, to their primaries and to their shards. A replica can announce any
//!   address, so a tool never connects to one that it was not given.
//! * Each connection for an operation or a change first checks the deployment id.
//! * All text from a server is escaped before it becomes part of an error.
//!
//! # Deliberately absent
//!
//! The links of `walctl fetch`, which copies the log as a replica does, and therefore shares the dialer of `idem-transport`.

#![forbid(unsafe_code)]

pub mod deployment;
pub mod dialer;
mod error;
pub mod identity;
pub mod port_forward;
pub mod primary;
pub mod survey;
mod tool;
pub mod waiting;

pub use error::{Error, ErrorKind, Result};
pub use tool::Tool;
