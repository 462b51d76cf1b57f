//! The space on the file systems of the data.

use std::path::Path;

use idem_wal::storage::Dir;
use rustix::fs::statvfs;

/// The available and the total bytes for `part` of the data directory `dir`. It may be a mount of its own.
pub(crate) fn space(dir: &Path, part: Dir) -> Option<(u64, u64)> {
    let disk = statvfs(dir.join(part.join("."))).or_else(|_| statvfs(dir)).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Some((bytes(disk.f_bavail), bytes(disk.f_blocks)))
}
