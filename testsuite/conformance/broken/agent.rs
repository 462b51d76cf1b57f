//! The Rust agent on the library with injected bugs.

extern crate idem_broken_client as idem_client;
use {rustls as _, tracing_subscriber as _};

#[path = "../agents/agent.rs"]
mod agent;

fn main() {
    agent::main();
}
