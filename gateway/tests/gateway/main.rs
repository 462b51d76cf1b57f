//! Tests the `idem-gateway` binary from outside, with a real idemd.
#![allow(clippy::unwrap_used)]

mod backend;
mod callers;
mod contract;
mod hostile;
mod http2;
mod kills;
mod outcomes;
mod process;
mod shards;
mod streams;
mod support;
mod tls;
mod wire;
