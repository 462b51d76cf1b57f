//! Writes a data directory, or an exported file.
//!
//! [`output_guard`] checks each path first, and [`destination`] locks a directory. [`new_directory`] turns a state into a directory
//! on which a server can start.

pub(crate) mod destination;
pub(crate) mod file_writer;
pub(crate) mod marker;
pub(crate) mod new_directory;
pub(crate) mod output_guard;
