//! Tests with real threads, sockets and files.

mod failures;
mod formats;
mod forming;
mod harness;
mod voters;
mod world;
