//! Tests of the layer as a tower service, in axum routers, over sockets, and with a real server.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod abandoned;
mod callbacks;
mod codings;
mod concurrent;
mod confirming;
mod failover;
mod forgetting;
mod instrumentation;
mod killed_worker;
mod labels;
mod options;
mod outcomes;
mod payments;
mod protocols;
mod readiness;
mod replays;
mod requests;
mod resets;
mod responses;
mod restarts;
mod routers;
mod server;
mod shutdown;
mod sockets;
mod support;
mod testing;
