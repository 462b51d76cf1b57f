//! The disk without a server: the time of bare syncs, the size of a directory, and the page cache.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, Instant};

use idem_harness::files;
use rustix::fs::{Advice, fadvise, statvfs, syncfs};

use crate::statistics::milliseconds;

/// About the sizes of the log records of a BEGIN and of its COMPLETE.
const RECORDS: [&[u8]; 2] = [&[b'b'; 256], &[b'c'; 1280]];
const PROBE_FILE_BYTES: usize = 16 << 20;

/// For `duration`, writes and syncs the two records of an operation. Returns the milliseconds of each pair.
///
/// The file is zero-filled, like the logs of idemd and PostgreSQL, so a sync need not persist a new length.
pub(crate) fn time_two_syncs(dir: &Path, duration: Duration) -> Vec<f64> {
    let path = dir.join("bare-syncs");
    let mut file = File::create(&path).expect("the directory is writable");
    file.write_all(&vec![0; PROBE_FILE_BYTES])
        .and_then(|()| file.sync_all())
        .expect("the disk has room");
    let (start, mut offset, mut latencies_ms) = (Instant::now(), 0, Vec::new());
    while latencies_ms.is_empty() || start.elapsed() < duration {
        let began = Instant::now();
        for record in RECORDS {
            if offset + record.len() > PROBE_FILE_BYTES {
                offset = 0;
            }
            file.write_all_at(record, offset as u64)
                .and_then(|()| file.sync_data())
                .expect("the disk works");
            offset += record.len();
        }
        latencies_ms.push(milliseconds(began.elapsed()));
    }
    fs::remove_file(path).expect("the file exists");
    latencies_ms
}

/// Finishes the pending writes and deletions of the file system, so that they do not slow down the next measurement.
pub(crate) fn flush(dir: &Path) {
    syncfs(File::open(dir).expect("the directory exists")).expect("the disk works");
}

pub(crate) fn free_bytes(dir: &Path) -> u64 {
    let space = statvfs(dir).expect("the directory exists");
    space.f_bavail * space.f_frsize
}

/// The allocated size of the files below `dir`.
pub(crate) fn used_bytes(dir: &Path) -> u64 {
    let sizes = open_files(dir).map(|file| file.metadata().expect("the file is open").blocks() * 512);
    sizes.sum()
}

/// Removes the files below `dir` from the page cache. This needs no privilege.
pub(crate) fn evict(dir: &Path) {
    for file in open_files(dir) {
        // The kernel drops only clean pages.
        file.sync_data().expect("the disk works");
        fadvise(&file, 0, None, Advice::DontNeed).expect("a regular file accepts advice");
    }
}

/// Skips a file that the server removes meanwhile.
fn open_files(dir: &Path) -> impl Iterator<Item = File> {
    files::walk(dir)
        .into_iter()
        .filter(|(_, metadata)| metadata.is_file())
        .filter_map(|(path, _)| match File::open(&path) {
            Ok(file) => Some(file),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => panic!("cannot open {}: {error}", path.display()),
        })
}
