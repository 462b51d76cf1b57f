//! Tests with real threads, sockets and files.

mod failures;
mod formats;
mod forming;
mod harness;
mod invalid;
mod voters;
mod world;
