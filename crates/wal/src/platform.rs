//! The file system calls that differ between Linux and macOS.
//!
//! Syncs need no code here. On macOS, `fsync` leaves the data in the drive's cache, but the standard library's `sync_data`
//! and `sync_all` use `F_FULLFSYNC`. `clippy.toml` therefore forbids the plain calls.

use std::os::fd::AsFd;

use rustix::fs::{AtFlags, Dev, Stat, statat};

pub(crate) use self::system::{DAMAGE_ERRORS, UNCACHED, evict, id_and_length, path_of};

/// Identifies a file on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InodeId {
    device: Dev,
    inode: u64,
}

impl From<Stat> for InodeId {
    fn from(stat: Stat) -> InodeId {
        InodeId {
            device: stat.st_dev,
            inode: stat.st_ino,
        }
    }
}

fn id_and_length_by_stat(directory: impl AsFd, path: &str) -> rustix::io::Result<(InodeId, u64)> {
    let stat = statat(directory, path, AtFlags::empty())?;
    Ok((InodeId::from(stat), u64::try_from(stat.st_size).unwrap_or(0)))
}

#[cfg(target_os = "linux")]
mod system {
    use std::fs::{self, File};
    use std::io;
    use std::os::fd::{AsFd, AsRawFd};
    use std::path::PathBuf;

    use rustix::fs::{Advice, AtFlags, OFlags, StatxFlags, fadvise, makedev, statx};
    use rustix::io::Errno;

    use super::{InodeId, id_and_length_by_stat};

    /// The errors with which a disk or a file system reports damage.
    pub(crate) const DAMAGE_ERRORS: &[Errno] = &[Errno::IO, Errno::UCLEAN];

    /// Opens a file whose reads bypass the kernel's cache.
    pub(crate) const UNCACHED: OFlags = OFlags::DIRECT;

    /// Returns the id and the length of the file at `path`.
    ///
    /// Timestamps are not requested. Since Linux 6.13, reading them makes the next write update them. On ext4 without a
    /// journal, each sync then writes the inode and takes a third longer.
    pub(crate) fn id_and_length(directory: impl AsFd, path: &str) -> rustix::io::Result<(InodeId, u64)> {
        let wanted = StatxFlags::INO | StatxFlags::SIZE;
        match statx(&directory, path, AtFlags::empty(), wanted) {
            Ok(found) => {
                let id = InodeId {
                    device: makedev(found.stx_dev_major, found.stx_dev_minor),
                    inode: found.stx_ino,
                };
                Ok((id, found.stx_size))
            }
            // Old kernels and some sandboxes lack statx.
            Err(Errno::NOSYS | Errno::PERM) => id_and_length_by_stat(directory, path),
            Err(errno) => Err(errno),
        }
    }

    /// The present path of an open file.
    pub(crate) fn path_of(file: &File) -> io::Result<PathBuf> {
        fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
    }

    /// Asks the kernel to drop the first `bytes` of the file from its cache.
    pub(crate) fn evict(file: &File, bytes: u64) {
        let _ = fadvise(file, 0, bytes.try_into().ok(), Advice::DontNeed);
    }
}

#[cfg(target_os = "macos")]
mod system {
    use std::ffi::OsString;
    use std::fs::File;
    use std::io;
    use std::os::fd::AsFd;
    use std::os::unix::ffi::OsStringExt;
    use std::path::PathBuf;

    use rustix::fs::OFlags;
    use rustix::io::Errno;

    use super::{InodeId, id_and_length_by_stat};

    pub(crate) const DAMAGE_ERRORS: &[Errno] = &[Errno::IO];

    /// macOS has no such flag, so a scrub may read the cache instead of the disk.
    pub(crate) const UNCACHED: OFlags = OFlags::empty();

    pub(crate) fn id_and_length(directory: impl AsFd, path: &str) -> rustix::io::Result<(InodeId, u64)> {
        id_and_length_by_stat(directory, path)
    }

    pub(crate) fn path_of(file: &File) -> io::Result<PathBuf> {
        let path = rustix::fs::getpath(file)?;
        Ok(OsString::from_vec(path.into_bytes()).into())
    }

    pub(crate) fn evict(_file: &File, _bytes: u64) {}
}
