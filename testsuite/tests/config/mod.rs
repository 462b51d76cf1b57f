//! CONFIG on the real server.
//!
//! * CONFIG SET accepts exactly the values that a start accepts.
//! * A rejected CONFIG SET changes no option, including the valid ones in the same command.
//! * An accepted value shows in CONFIG GET, applies to existing connections, and survives a restart after CONFIG
//!   REWRITE.

mod clients;
mod log;
mod rewrite;
mod support;
mod table;
