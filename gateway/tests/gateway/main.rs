//! Tests the `idem-gateway` binary from outside, with a real idemd.
#![allow(clippy::unwrap_used)]

mod alerts;
mod backend;
mod callers;
mod clients;
mod contract;
mod deployment;
mod differential;
mod encryption;
mod forgetting;
mod hostile;
mod http2;
mod kills;
mod limits;
mod merge;
mod outcomes;
mod packaged;
mod process;
mod proxies;
mod replaced_files;
mod saved_files;
mod shards;
mod signals;
mod strangers;
mod streams;
mod support;
mod tls;
mod transparency;
