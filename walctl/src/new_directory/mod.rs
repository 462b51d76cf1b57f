//! Turns a state into a new data directory, for `restore`.

mod origin;
pub(crate) mod staging;
pub(crate) mod write;

pub(crate) use origin::{origin, skip_epoch};
