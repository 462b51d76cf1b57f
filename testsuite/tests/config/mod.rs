//! CONFIG on the real server.
//!
//! * CONFIG SET accepts exactly the values that a start accepts.
//! * A rejected CONFIG SET changes no option, including the valid ones in the same command.
//! * An accepted value shows in CONFIG GET, and applies to existing connections.

mod clients;
mod log;
mod support;
mod table;
