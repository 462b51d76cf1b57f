//! Reads a data directory or a backup. Nothing here writes to one.
//!
//! [`generations`] finds the copies behind a path, and [`source`] opens one. [`log`] iterates over its records, [`verdict`] judges
//! it as a server's start would, and [`state`] replays it. [`line`](mod@line) is a record as the commands print it.

pub(crate) mod extension;
pub(crate) mod generations;
pub(crate) mod label;
pub(crate) mod line;
pub(crate) mod log;
pub(crate) mod marker;
pub(crate) mod permissions;
pub(crate) mod pinned;
pub(crate) mod presence;
pub(crate) mod source;
pub(crate) mod state;
pub(crate) mod verdict;
