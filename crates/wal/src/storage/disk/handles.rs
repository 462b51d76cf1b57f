//! Cached directory descriptors.
//!
//! Files are opened relative to these descriptors. A running server therefore keeps its files if the data directory is
//! moved or a symlink to it changes. A directory sync also cannot fail for lack of descriptors.
//!
//! A subdirectory is opened on first use, and reopened if it was removed or replaced. `wal` is never reopened, because
//! the server must not continue in a different log.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use rustix::fs::{Mode, OFlags, openat};

use crate::storage::Dir;

/// The descriptors of one data directory.
#[derive(Debug)]
pub(super) struct Handles {
    /// Used only in messages.
    pub(super) path: PathBuf,
    pub(super) root: File,
    subdirs: Mutex<[Option<Arc<File>>; 5]>,
}

impl Handles {
    pub(super) fn new(path: &Path, root: File) -> Handles {
        Handles {
            path: path.to_owned(),
            root,
            subdirs: Mutex::default(),
        }
    }

    /// Runs `call` with the descriptor of `dir`. Retries once if a directory other than `wal` was removed and
    /// recreated.
    pub(super) fn with<T>(&self, dir: Dir, call: impl Fn(&File) -> io::Result<T>) -> io::Result<T> {
        let Some(index) = index_of(dir) else {
            return call(&self.root);
        };
        let directory = self.subdir(dir, index)?;
        match call(&directory) {
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && dir != Dir::Wal && is_removed(&directory) =>
            {
                self.forget(index, &directory);
                call(&*self.subdir(dir, index)?)
            }
            other => other,
        }
    }

    /// Drops the cached descriptor, so that the next use reopens the directory.
    pub(super) fn forget_directory(&self, dir: Dir) {
        if let Some(index) = index_of(dir) {
            let mut subdirs = self.subdirs.lock().unwrap_or_else(PoisonError::into_inner);
            subdirs[index] = None;
        }
    }

    fn forget(&self, index: usize, removed: &Arc<File>) {
        let mut subdirs = self.subdirs.lock().unwrap_or_else(PoisonError::into_inner);
        subdirs[index].take_if(|known| Arc::ptr_eq(known, removed));
    }

    fn subdir(&self, dir: Dir, index: usize) -> io::Result<Arc<File>> {
        // Callers get a clone, so the lock is not held during their I/O.
        let mut subdirs = self.subdirs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = &subdirs[index] {
            return Ok(Arc::clone(known));
        }
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = openat(&self.root, dir.path(), flags, Mode::empty())?;
        let file = Arc::new(File::from(opened));
        subdirs[index] = Some(Arc::clone(&file));
        Ok(file)
    }
}

/// The index in [`Handles::subdirs`], or `None` for the data directory.
const fn index_of(dir: Dir) -> Option<usize> {
    match dir {
        Dir::Root => None,
        Dir::Wal => Some(0),
        Dir::Snap => Some(1),
        Dir::Diverged => Some(2),
        Dir::Results => Some(3),
        Dir::Index => Some(4),
    }
}

/// Whether the directory was unlinked.
fn is_removed(directory: &File) -> bool {
    use std::os::unix::fs::MetadataExt;
    directory.metadata().is_ok_and(|metadata| metadata.nlink() == 0)
}
