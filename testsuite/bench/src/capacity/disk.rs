//! Measures the writes and the files of a server.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Advice, fadvise, major, minor, syncfs};

use crate::failure::Failure;

/// The bytes in the write calls of a process and its children.
///
/// The field `write_bytes` is useless here. It counts a whole folio for each small write, six times what the device received.
pub(super) fn written_bytes(pid: u32) -> Result<u64, Failure> {
    let path = format!("/proc/{pid}/io");
    let text = fs::read_to_string(&path).map_err(Failure::io(&path))?;
    let own = text
        .lines()
        .find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok());
    // The process's own figure includes the children that have exited.
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    let running = children
        .split_whitespace()
        .filter_map(|child| written_bytes(child.parse().ok()?).ok());
    Ok(own.ok_or_else(|| Failure::new(format!("cannot parse {path}")))? + running.sum::<u64>())
}

/// Counts the writes to the block device of a directory. They include the file system's journal and partial pages.
pub(super) struct Device {
    dir: PathBuf,
    before: Option<u64>,
}

impl Device {
    pub(super) fn watch(dir: &Path) -> Device {
        let mut device = Device {
            dir: dir.to_owned(),
            before: Some(0),
        };
        device.before = device.written_bytes();
        device
    }

    pub(super) fn written_bytes(&self) -> Option<u64> {
        let dir = File::open(&self.dir).ok()?;
        syncfs(&dir).ok()?;
        let id = dir.metadata().ok()?.dev();
        let stat = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(id), minor(id))).ok()?;
        let sectors: u64 = stat.split_whitespace().nth(6)?.parse().ok()?;
        (sectors * 512).checked_sub(self.before?)
    }
}

/// Sums `visit` over the files below `dir`. Skips a file that the server removes meanwhile.
fn sum_files(dir: &Path, visit: fn(&File) -> io::Result<u64>) -> io::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            sum += sum_files(&path, visit)?;
        } else if let Ok(file) = File::open(&path) {
            sum += visit(&file)?;
        }
    }
    Ok(sum)
}

pub(super) fn disk_bytes(dir: &Path) -> Result<u64, Failure> {
    sum_files(dir, |file| Ok(file.metadata()?.len())).map_err(Failure::io(dir.display()))
}

/// Removes a directory's files from the page cache. This needs no privilege.
pub(super) fn evict(dir: &Path) -> Result<(), Failure> {
    let evict_file = |file: &File| {
        file.sync_data()?;
        fadvise(file, 0, None, Advice::DontNeed)?;
        Ok(0)
    };
    sum_files(dir, evict_file)
        .map(drop)
        .map_err(Failure::io(dir.display()))
}
