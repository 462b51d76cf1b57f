//! Tests of the node through its public interface. `support` provides a node with an in-memory log and a manual clock.

mod allocations;
mod barrier;
mod cases;
mod commands;
mod contract;
mod eviction;
mod group;
mod hashes;
mod hold;
mod keys;
mod limits;
mod log_bound;
mod members;
mod memory;
mod model;
mod pending;
mod recovery;
mod repair;
mod sabotage;
mod space;
mod spilling;
mod strings;
mod support;
mod time;
mod transaction_limits;
mod transactions;
