//! Denial-of-service attacks, and measurements of their effect.
//!
//! # Vocabulary
//!
//! * **attack**: hostile traffic for about a second ([`attack`]).
//! * **bystander**: a well-behaved client whose latency an attack must not raise.
//! * **baseline** and **attacked** windows: the measurement intervals. They alternate, so that background load affects
//!   both.
//!
//! # Invariants
//!
//! * Attackers represent other machines, so they run on a separate core. The log is in memory, so disk latency is
//!   excluded.
//! * Attackers close their sockets with a reset, which frees the loopback ports immediately.
//! * The latency check runs only with `IDEM_LONG=1`, because noise can fail a good server. It uses medians of windows.
//!
//! Attacks use no randomness. [`crate::fuzz`] covers arbitrary input.

pub mod attack;
mod bystanders;
mod cores;
mod scenario;

pub use scenario::{Scenario, window_pairs};
