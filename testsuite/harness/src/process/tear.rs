//! Tears a write of a running server at a chosen byte.
//!
//! SIGKILL almost never interrupts a write, because the kernel finishes the call first. But a process may not write beyond
//! its `RLIMIT_FSIZE`, not even inside a file that is already longer. A write across that offset stores its first part, and
//! the rest fails. A kill then leaves the same bytes as a power loss in the middle of the write. Any user can lower the
//! limit of its own processes, so this needs neither strace nor a privilege.

use std::path::Path;
use std::{fs, io};

use crate::files;
use crate::wait::wait_until;

/// The server logs these words when a write of its log has failed. It then retries for ten seconds.
pub const WRITE_FAILED: &str = "the log cannot be written";

/// Waits until the server in `dir` has preallocated its next segments.
///
/// A limit would fail those writes too. The server would then refuse commands with MISCONF, and never write its log.
pub fn wait_for_spares(dir: &Path) {
    // The server keeps two equal spares, and one of at least this size for completions. Its segment can be shorter, as after `walctl init`.
    const COMPLETION_SPARE_BYTES: u64 = 5 << 20;
    let length = |path: &Path| path.metadata().map_or(0, |metadata| metadata.len());
    wait_until("the server has its spare segments", || {
        let segment_bytes = files::segments(dir).last().map(|segment| length(segment));
        let entries = fs::read_dir(dir.join("wal")).expect("the log exists").flatten();
        let spares = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("spare-"));
        let lengths = Vec::from_iter(spares.map(|entry| length(&entry.path())));
        let has_twin = |bytes: &u64| lengths.iter().filter(|other| *other == bytes).count() >= 2;
        let has_regular = lengths
            .iter()
            .any(|bytes| Some(*bytes) >= segment_bytes && has_twin(bytes));
        has_regular && lengths.iter().any(|bytes| *bytes >= COMPLETION_SPARE_BYTES)
    });
}

/// Makes every write of the process `pid` stop at the file offset `bytes`. `None` lifts the limit.
#[cfg(target_os = "linux")]
pub fn limit_writes(pid: u32, bytes: Option<u64>) -> io::Result<()> {
    use rustix::process::{Pid, Resource, getrlimit, prlimit};
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let mut limit = getrlimit(Resource::Fsize);
    limit.current = bytes.or(limit.maximum);
    prlimit(
        Some(pid.ok_or(io::ErrorKind::InvalidInput)?),
        Resource::Fsize,
        limit,
    )?;
    Ok(())
}

/// Only Linux can change the limits of another process.
#[cfg(not(target_os = "linux"))]
pub fn limit_writes(_: u32, _: Option<u64>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The offset of the next frame in the newest segment. `verdict` is the last line of `walctl verify --json`.
pub fn next_frame_offset(verdict: &serde_json::Value) -> u64 {
    let newest = verdict["segments"]
        .as_array()
        .and_then(|segments| segments.last());
    let offset = newest.and_then(|segment| segment["used_bytes"].as_u64());
    offset.unwrap_or_else(|| panic!("the verdict has no segment: {verdict}"))
}
