//! Opens and creates regular files safely.
//!
//! Opening a FIFO would block, and a device would return arbitrary bytes. [`open_regular`] therefore rejects all other
//! file types. It follows symlinks.
//!
//! A symlink or hard link under a temporary name could lead to an unrelated file. [`create_regular`] therefore unlinks
//! an existing entry instead of writing through it.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::{AtFlags, FileType, Mode, OFlags, Stat, fstat, open, openat, statat, unlinkat};
use rustix::io::Errno;

/// Opens `name` if it is a regular file. Never blocks on a FIFO.
pub(super) fn open_regular(directory: impl AsFd, name: &str, flags: OFlags) -> io::Result<(File, Stat)> {
    // Check first: opening a device can have side effects, and opening a socket gives an unclear error. If the stat
    // fails, the open reports the cause.
    if let Ok(stat) = statat(&directory, name, AtFlags::empty()) {
        check(&stat)?;
    }
    // The entry may have changed since the check. NONBLOCK and NOCTTY do not affect regular files.
    let flags = flags | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOCTTY;
    let file = File::from(openat(&directory, name, flags, Mode::empty())?);
    let stat = fstat(&file)?;
    check(&stat)?;
    Ok((file, stat))
}

/// Creates an empty file. First unlinks any existing entry except a non-empty directory.
pub(super) fn create_regular(directory: impl AsFd, name: &str, mode: Mode) -> io::Result<(File, Stat)> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let opened = match openat(&directory, name, flags, mode) {
        Err(Errno::EXIST) => {
            remove(&directory, name)?;
            // Retry only once, in case another process keeps recreating the entry.
            openat(&directory, name, flags, mode)
        }
        other => other,
    };
    let file = File::from(opened?);
    let stat = fstat(&file)?;
    Ok((file, stat))
}

/// Removes any entry except a non-empty directory.
pub(super) fn remove(directory: impl AsFd, name: &str) -> io::Result<()> {
    match unlinkat(&directory, name, AtFlags::empty()) {
        // The error for a directory depends on the operating system.
        Err(Errno::ISDIR | Errno::PERM) if is_directory(&directory, name)? => {}
        other => return Ok(other?),
    }
    match unlinkat(&directory, name, AtFlags::REMOVEDIR) {
        Err(Errno::NOTEMPTY | Errno::EXIST) => {
            Err(io::Error::new(io::ErrorKind::DirectoryNotEmpty, NOT_EMPTY))
        }
        other => Ok(other?),
    }
}

/// Whether the entry is a regular file with one hard link. Does not follow symlinks.
pub(super) fn is_unshared(directory: impl AsFd, name: &str) -> io::Result<bool> {
    let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile && stat.st_nlink == 1)
}

const NOT_EMPTY: &str = "it is a directory that is not empty";

fn is_directory(directory: impl AsFd, name: &str) -> io::Result<bool> {
    let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    Ok(FileType::from_raw_mode(stat.st_mode) == FileType::Directory)
}

/// Opens a directory. Never blocks on a FIFO.
pub(crate) fn open_directory(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(File::from(open(path, flags, Mode::empty())?))
}

/// Rejects anything but a regular file, with the file type in the message.
fn check(stat: &Stat) -> io::Result<()> {
    let (kind, what) = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => return Ok(()),
        FileType::Directory => (io::ErrorKind::IsADirectory, "a directory"),
        FileType::Fifo => (io::ErrorKind::InvalidInput, "a FIFO"),
        FileType::Socket => (io::ErrorKind::InvalidInput, "a socket"),
        FileType::CharacterDevice | FileType::BlockDevice => (io::ErrorKind::InvalidInput, "a device"),
        FileType::Symlink | FileType::Unknown => (io::ErrorKind::InvalidInput, "of an unknown type"),
    };
    Err(io::Error::new(
        kind,
        format!("it is {what}, and not a regular file"),
    ))
}
