//! Measures the price of a cluster ([`rates`], [`replicated`]) and its interruptions ([`gaps`]).
//!
//! For the rates, the first primary has the server's core. The other nodes share the generator's core, and all use the same disk.

pub(crate) mod arrivals;
pub(crate) mod callers;
pub(crate) mod gaps;
mod nodes;
pub(crate) mod rates;
pub(crate) mod replicated;
pub(crate) mod slow;
