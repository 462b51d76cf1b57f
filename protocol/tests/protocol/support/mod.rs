//! Shared helpers of the format tests: golden vectors, owned values and generators.

#![allow(
    clippy::unwrap_used,
    reason = "clippy does not recognize test helpers as test code"
)]

pub(crate) mod formats;
pub(crate) mod golden;
pub(crate) mod owned;
pub(crate) mod records;
pub(crate) mod shards;
pub(crate) mod snapshot;
pub(crate) mod strategies;
pub(crate) mod values;
