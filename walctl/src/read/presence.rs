//! Tells a missing file from one that cannot be examined.
//!
//! `Path::exists` is false for both. A merge would then leave out a generation of a backup that the operator cannot read, and
//! a repair would take a backup for a data directory.

use std::io::ErrorKind;
use std::path::Path;

use crate::terminal::exit::{Context, Result};

pub(crate) fn exists(path: &Path) -> Result<bool> {
    match path.try_exists() {
        Err(error) if error.kind() == ErrorKind::NotADirectory => Ok(false),
        found => found.context(path.display()),
    }
}
