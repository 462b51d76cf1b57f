//! The Rust agent on the library with injected bugs.

extern crate idem_broken_client as idem_client;
// `cargo xtask tidy` does not follow the path below.
use rustls as _;
use tokio as _;
use tracing_subscriber as _;

#[path = "../agents/agent.rs"]
mod agent;

fn main() {
    agent::main();
}
