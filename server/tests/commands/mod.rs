//! Tests of the server commands, run in process without sockets or disk.

mod clients;
mod config;
mod info;
mod pubsub;
mod ranges;
mod session;
mod support;
