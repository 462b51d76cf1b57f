//! Keeps output paths out of the source and out of other data directories.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use idem_wal::control::CONTROL_NAME;
use idem_wal::storage::Dir;

use crate::terminal::exit::{Context, Error, Result};

/// Checks that a command reading `source` may write to `output`. Returns the absolute path with symlinks resolved.
pub(crate) fn check(output: &Path, source: &Path) -> Result<PathBuf> {
    let resolved = std::path::absolute(output)
        .and_then(|path| resolve(&path))
        .context(output.display())?;
    // `wal` and `snap` may be symlinks to other disks. Comparing inodes also detects bind mounts.
    let protected = [
        source.to_owned(),
        source.join(Dir::Wal.path()),
        source.join(Dir::Snap.path()),
    ];
    let protected = protected.map(|dir| file_id(&dir));
    if resolved
        .ancestors()
        .filter_map(file_id)
        .any(|id| protected.contains(&Some(id)))
    {
        return Err(inside(output, source));
    }
    check_outside_data_directories(output)
}

/// Like [`check`], for a command without a local source.
pub(crate) fn check_outside_data_directories(output: &Path) -> Result<PathBuf> {
    let resolved = std::path::absolute(output)
        .and_then(|path| resolve(&path))
        .context(output.display())?;
    let is_data_directory =
        |dir: &&Path| dir.join(CONTROL_NAME).is_file() && dir.join(Dir::Wal.path()).is_dir();
    match resolved.ancestors().skip(1).find(is_data_directory) {
        Some(dir) => Err(inside(output, dir)),
        None => Ok(resolved),
    }
}

fn inside(output: &Path, dir: &Path) -> Error {
    let output = output.display();
    let dir = dir.display();
    Error::failed(format!(
        "{output} is inside the data directory {dir}; choose a path outside it"
    ))
}

/// Canonicalizes a path whose last components may not exist yet. A dangling symlink is an error.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) if fs::symlink_metadata(parent.join(name)).is_err() => {
            Ok(resolve(parent)?.join(name))
        }
        _ => fs::canonicalize(path),
    }
}

/// The device and inode that `path` refers to.
pub(crate) fn file_id(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path)
        .ok()
        .map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Renames finished output to `path`, which [`check`] returned, and syncs the parent directory.
pub(crate) fn publish(temporary: &Path, path: &Path) -> io::Result<()> {
    fs::rename(temporary, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}
