//! The runner of the conformance suite. README.md describes the agents and their protocol.
//!
//! All cases of a library run side by side, and share one agent and one server. Each case has its own prefix and its own
//! proxy. A case that pauses or kills a process starts that process itself.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a panic fails the case")]

pub mod agent;
mod case;
mod cases;
pub mod first;
pub mod http;
pub mod library;
pub mod orders;
pub mod proxy;
mod records;
mod runner;
mod scene;

pub use cases::{Case, cases};
pub use runner::run;
