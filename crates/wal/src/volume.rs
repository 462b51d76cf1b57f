//! Recognizes what a new volume has from its storage. Every check for an empty directory accepts these entries.

use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::control::CONTROL_NAME;

/// Whether `path` is `lost+found` or a hidden folder, such as `.snapshot` or `.zfs`. No folder of a data directory has such a name.
///
/// A hidden file, a symlink and a hidden data directory do not count, because they suggest a wrong path. The folder may still be a
/// user's, so the caller must never remove its contents.
pub fn is_volume_folder(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default();
    (name == "lost+found" || name.as_bytes().starts_with(b"."))
        && path.symlink_metadata().is_ok_and(|entry| entry.is_dir())
        && !path.join(CONTROL_NAME).exists()
}
