//! Shared helpers of the format tests: golden vectors, owned values and generators.

#![allow(
    dead_code,
    unreachable_pub,
    reason = "every test file compiles this module and uses its own part of it"
)]
#![allow(
    clippy::unwrap_used,
    reason = "the lint knows test functions and not what they call"
)]

pub mod formats;
pub mod golden;
pub mod owned;
pub mod records;
pub mod snapshot;
pub mod strategies;
pub mod values;
