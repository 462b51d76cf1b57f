//! Builds small logs with the real writer, and runs walctl on them.

#![allow(unreachable_pub, reason = "the tests import these helpers with a glob")]

pub mod fixtures;
pub mod follow;
mod log;
pub mod memory;
pub mod model;
pub mod rebuild;
mod run;
pub mod snapshots;

pub use log::*;
pub use run::*;

/// The seeds of a test: `count`, or ten times as many with `IDEM_LONG=1`.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    0..idem_harness::env::quick_or_long(count, 10 * count)
}

/// Takes a server's lock on `dir`, for a test that releases it again with `unlock`. Dropping a `DirLock` is not enough:
/// a child of another test thread shares the descriptor until its exec.
pub fn releasable_lock(dir: &std::path::Path) -> std::fs::File {
    let directory = std::fs::File::open(dir).unwrap();
    directory.try_lock().unwrap();
    directory
}

/// A temporary directory, in memory if there is room. Real syncs would take most of the time, and no test cuts the power.
fn tempdir() -> tempfile::TempDir {
    let has_room =
        rustix::fs::statvfs("/dev/shm").is_ok_and(|space| space.f_bavail * space.f_frsize >= 2 << 30);
    let in_memory = has_room.then(|| tempfile::tempdir_in("/dev/shm").ok()).flatten();
    in_memory.unwrap_or_else(|| tempfile::tempdir().unwrap())
}
