//! The tests of the whole system. They share one executable, so that tests that wait overlap with tests that compute.
//!
//! Cargo does not discover files in this directory. A new file needs a line here.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod backup;
mod bad_days;
mod cgroup;
mod client_commands;
mod clients;
mod cluster;
mod config;
mod contract;
mod downtime;
mod empty_directory;
mod follow;
mod full_disk;
mod fuzz_corpus;
mod horizon;
mod hostile_requests;
mod identity;
mod kill_loop;
mod live_copies;
mod memory_limit;
mod merge;
mod model;
mod power_loss;
mod production;
mod redis_cases;
mod redis_random;
mod redis_table;
mod reference;
mod releases;
mod replication;
mod restore;
mod results;
mod sabotage;
mod settle;
mod shards;
mod shortened_log;
mod sim;
mod sim_forgetting;
mod sim_pair;
mod sim_store;
mod smoke;
mod stalled_cases;
mod strace;
mod strace_writes;
mod torn_completion;
mod transactions;
mod upgrade;
