//! The commands. Each has its options (`Args`) and a `run` function. [`cli`] lists them, and `login` has the options of those
//! that connect to a server.

pub(crate) mod bootstrap;
pub(crate) mod cli;
pub(crate) mod diff;
pub(crate) mod dump;
pub(crate) mod fetch;
pub(crate) mod history;
pub(crate) mod init;
mod login;
pub(crate) mod merge;
pub(crate) mod pending;
pub(crate) mod prune;
pub(crate) mod repair;
pub(crate) mod replay;
pub(crate) mod restore;
pub(crate) mod snapshot;
pub(crate) mod stat;
pub(crate) mod verify;
