//! An empty file `results/<name>.damaged` keeps the knowledge of damage across a copy or a restart.
//!
//! A mark only begins a repair, so a needless one is harmless. Marks are not synced: scrubbing finds the damage again.

use std::io;

use idem_protocol::results::FileId;

use crate::storage::{Dir, Storage};

const SUFFIX: &str = ".damaged";

/// Marks a result file as damaged.
pub fn set<S: Storage>(storage: &S, id: FileId) -> io::Result<()> {
    match storage.create(Dir::Results, &format!("{id}{SUFFIX}")) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Removes a mark, if there is one. A mark that stays is harmless, so errors are ignored.
pub fn clear<S: Storage>(storage: &S, id: FileId) {
    let _ = storage.remove(Dir::Results, &format!("{id}{SUFFIX}"));
}

/// Whether a file is marked, or may be.
pub fn is_set<S: Storage>(storage: &S, id: FileId) -> bool {
    match storage.open(Dir::Results, &format!("{id}{SUFFIX}")) {
        Ok(_) => true,
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// The marked files.
pub fn list<S: Storage>(storage: &S) -> io::Result<Vec<FileId>> {
    let names = storage.list(Dir::Results)?;
    let marked = names
        .iter()
        .filter_map(|name| FileId::parse(name.strip_suffix(SUFFIX)?));
    Ok(marked.collect())
}
