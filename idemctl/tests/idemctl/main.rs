//! The real binary against real servers. The console runs in Chromium.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod cluster;
mod console;
mod encryption;
mod identity;
mod incident;
mod pending;
mod resolve;
mod steps;
mod support;
mod tls;
mod truth;
mod usage;
