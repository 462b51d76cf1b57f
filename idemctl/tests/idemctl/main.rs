//! The real binary against real servers. The console runs in Chromium.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod cluster;
mod console;
mod console_search;
mod derived;
mod empty;
mod encryption;
mod forgotten;
mod horizon;
mod identity;
mod incident;
mod kubernetes;
mod labels;
mod many;
mod one_client;
mod outage;
mod pair;
mod pasted;
mod pending;
mod replace;
mod resolve;
mod responses;
mod saved_files;
mod sliding;
mod stale;
mod support;
mod teams;
mod tls;
mod trap;
mod truth;
mod usage;
mod workers;
