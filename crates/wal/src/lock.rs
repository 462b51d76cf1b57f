//! Allows one server per data directory, with `flock` on the directory itself.
//!
//! The kernel releases the lock when the process exits, so there is no stale lock file. Tools only test the lock, with
//! [`is_locked`].

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::storage::DiskStorage;
use crate::storage::disk::open_directory;

/// How long a start waits for the lock. The previous server may still be exiting.
pub const LOCK_WAIT: Duration = Duration::from_millis(200);

/// The interval between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The exclusive lock on a data directory; held until dropped.
#[derive(Debug)]
pub struct DirLock {
    path: PathBuf,
    // Closing the descriptor releases the lock.
    directory: File,
}

/// Why the lock could not be acquired.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// Another process holds the lock.
    #[error("the data directory is in use by another process")]
    Held,
    /// The directory cannot be opened or locked.
    #[error("{0}")]
    Io(#[from] io::Error),
}

impl DirLock {
    /// Takes the lock of an existing directory, trying for `wait` (see [`LOCK_WAIT`]).
    pub fn exclusive(path: &Path, wait: Duration) -> Result<DirLock, LockError> {
        let directory = open_directory(path)?;
        let deadline = Instant::now() + wait;
        loop {
            match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => {
                    return Ok(DirLock {
                        path: path.to_owned(),
                        directory,
                    });
                }
                Err(Errno::WOULDBLOCK) if Instant::now() >= deadline => return Err(LockError::Held),
                // A tool's probe holds a shared lock briefly.
                Err(Errno::WOULDBLOCK) => std::thread::sleep(RETRY_INTERVAL),
                Err(Errno::INTR) => {}
                Err(errno) => return Err(LockError::Io(errno.into())),
            }
        }
    }

    /// Returns the storage of the locked directory, even if it was moved. Each clone of the storage keeps the lock
    /// held.
    pub fn storage(&self) -> io::Result<DiskStorage> {
        Ok(DiskStorage::on(&self.path, self.directory.try_clone()?))
    }
}

/// Whether a server holds the lock, and may therefore write at any time. Does not block.
pub fn is_locked(path: &Path) -> io::Result<bool> {
    let directory = open_directory(path)?;
    loop {
        match flock(&directory, FlockOperation::NonBlockingLockShared) {
            Ok(()) => {
                flock(&directory, FlockOperation::Unlock)?;
                return Ok(false);
            }
            Err(Errno::WOULDBLOCK) => return Ok(true),
            Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_until_dropped() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!is_locked(directory.path()).unwrap());
        let lock = DirLock::exclusive(directory.path(), LOCK_WAIT).unwrap();
        assert!(is_locked(directory.path()).unwrap());
        let second = DirLock::exclusive(directory.path(), Duration::ZERO);
        assert!(matches!(second, Err(LockError::Held)));
        drop(lock);
        assert!(!is_locked(directory.path()).unwrap());
        DirLock::exclusive(directory.path(), Duration::ZERO).unwrap();
    }

    #[test]
    fn storage_and_lock_follow_a_moved_directory() {
        use crate::storage::{Dir, Storage, StorageFile};
        let parent = tempfile::tempdir().unwrap();
        let (path, aside) = (parent.path().join("data"), parent.path().join("aside"));
        std::fs::create_dir(&path).unwrap();
        let lock = DirLock::exclusive(&path, Duration::ZERO).unwrap();
        let storage = lock.storage().unwrap();
        storage.create_dir(Dir::Wal).unwrap();
        std::fs::rename(&path, &aside).unwrap();
        std::fs::create_dir_all(path.join("wal")).unwrap();
        let second = DirLock::exclusive(&path, Duration::ZERO).unwrap();
        let file = storage.create(Dir::Wal, "a").unwrap();
        file.write_at(0, b"x").unwrap();
        storage.rename(Dir::Wal, "a", "b").unwrap();
        storage.sync_dir(Dir::Wal).unwrap();
        assert_eq!(storage.list(Dir::Wal).unwrap(), ["b"]);
        assert_eq!(std::fs::read(aside.join("wal/b")).unwrap(), b"x");
        assert!(second.storage().unwrap().list(Dir::Wal).unwrap().is_empty());
        // The storage shares the locked descriptor.
        drop(lock);
        assert!(matches!(
            DirLock::exclusive(&aside, Duration::ZERO),
            Err(LockError::Held)
        ));
        drop((storage, file));
        DirLock::exclusive(&aside, Duration::ZERO).unwrap();
    }

    #[test]
    fn a_missing_directory_is_an_io_error() {
        let directory = tempfile::tempdir().unwrap();
        let missing = directory.path().join("missing");
        assert!(matches!(
            DirLock::exclusive(&missing, Duration::ZERO),
            Err(LockError::Io(_))
        ));
        assert!(is_locked(&missing).is_err());
    }
}
