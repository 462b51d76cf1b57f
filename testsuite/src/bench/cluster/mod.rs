//! Measures the price of a cluster ([`rates`], [`replicated`]) and its interruptions ([`gaps`]).
//!
//! For the rates, the first primary has the server's core. The other nodes share the generator's core, and all use the same disk.

pub mod arrivals;
pub mod callers;
pub mod gaps;
mod nodes;
pub mod rates;
pub mod replicated;
pub mod slow;
