//! Third-party clients against the real server, both in their default configuration.
//!
//! The clients are Python and Node libraries (scripts in `testsuite/clients`), redis-rs, `redis-cli`,
//! `redis-benchmark`, and the recorded handshakes of other libraries. The steps that Redis supports also run against a
//! real `redis-server`. A failure there is a bug in the test.
//!
//! These tests cover compatibility only. The cases in `protocol/testdata` cover the semantics of commands.

mod examples;
mod handshakes;
mod libraries;
mod redis_benchmark;
mod redis_cli;
mod redis_rs;
mod support;
