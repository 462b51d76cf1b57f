//! The space on the file systems of the data.

use std::path::Path;

use idem_wal::storage::Dir;
use rustix::fs::{StatVfs, statvfs};

/// The available and the total bytes for `part` of the data directory `dir`. It may be a mount of its own.
pub(crate) fn space(dir: &Path, part: Dir) -> Option<(u64, u64)> {
    let disk = file_system(dir, part)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Some((bytes(disk.f_bavail), bytes(disk.f_blocks)))
}

/// Like [`space`], for inodes. `None` if the file system has no limit on them, as on btrfs.
pub(crate) fn inodes(dir: &Path, part: Dir) -> Option<(u64, u64)> {
    let disk = file_system(dir, part).filter(|disk| disk.f_files > 0)?;
    Some((disk.f_favail, disk.f_files))
}

fn file_system(dir: &Path, part: Dir) -> Option<StatVfs> {
    statvfs(dir.join(part.join("."))).or_else(|_| statvfs(dir)).ok()
}
