//! The disk without a server: the time of bare syncs, the size of a directory, and the page cache.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::Instant;

use idem_harness::files;
use rustix::fs::{Advice, fadvise, syncfs};

use crate::statistics::milliseconds;

/// Times bare syncs beside the servers, so that a slow disk can be told from a slow server.
pub(crate) struct SyncProbe {
    file: File,
}

impl SyncProbe {
    /// The file has its final length, like the logs of idemd and PostgreSQL, so a sync need not persist a new one.
    pub(crate) fn new(dir: &Path) -> SyncProbe {
        let mut file = File::create(dir.join("sync-probe")).expect("the directory is writable");
        file.write_all(&[0; 4096])
            .and_then(|()| file.sync_all())
            .expect("the disk has room");
        SyncProbe { file }
    }

    /// The milliseconds of one small write and its `fdatasync`.
    pub(crate) fn time_sync(&self) -> f64 {
        let began = Instant::now();
        self.file
            .write_all_at(&[b'x'; 256], 0)
            .and_then(|()| self.file.sync_data())
            .expect("the disk works");
        milliseconds(began.elapsed())
    }
}

/// Finishes the pending writes and deletions of the file system, so that they do not slow down the next measurement.
pub(crate) fn flush(dir: &Path) {
    syncfs(File::open(dir).expect("the directory exists")).expect("the disk works");
}

/// The allocated size of the files below `dir`.
pub(crate) fn used_bytes(dir: &Path) -> u64 {
    let sizes = files::walk(dir)
        .into_iter()
        .map(|(_, metadata)| metadata.blocks() * 512);
    sizes.sum()
}

/// Removes the files below `dir` from the page cache. This needs no privilege.
pub(crate) fn evict(dir: &Path) {
    for (path, _) in files::walk(dir).iter().filter(|(_, metadata)| metadata.is_file()) {
        let file = match File::open(path) {
            Ok(file) => file,
            // The server has removed the file meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => panic!("cannot open {}: {error}", path.display()),
        };
        // The kernel drops only clean pages.
        file.sync_data().expect("the disk works");
        fadvise(&file, 0, None, Advice::DontNeed).expect("a regular file accepts advice");
    }
}
