//! The part `capacity`: the costs of more results than fit into memory, beside a PostgreSQL table.
//!
//! ```text
//! fill: BEGIN and COMPLETE ─▶ SIGKILL and start ─▶ empty the caches ─▶ replay a sample ─▶ copy to a new replica
//! ```
//!
//! The fill stops three times, to show how each cost grows. idemd runs with its default options.

mod idemd;
mod postgres;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{Advice, fadvise, major, minor, syncfs};

use super::failure::Failure;
use super::options::Options;
use super::server::Testbed;
use super::wire::KEY_AND_RECORD_BYTES;

const CONNECTIONS: u64 = 50;

/// The replays read one operation in this many, so that they rarely meet a page twice.
const SAMPLE_EVERY: u64 = 20;

/// The totals from the start of a fill to one of its stops.
#[derive(Clone, Copy, Debug)]
pub struct Fill {
    /// Completed operations.
    pub operations: u64,
    /// The operations per second since the previous stop.
    pub rate: f64,
    /// The bytes of the server's write calls. Sends to sockets do not count.
    pub written_bytes: u64,
    /// The bytes that the block device has received from the whole machine. `None` if the file system has no device.
    pub device_bytes: Option<u64>,
    /// The size of the data directory.
    pub disk_bytes: u64,
}

/// A stop of idemd's fill.
#[derive(Clone, Copy, Debug)]
pub struct Stop {
    /// The totals.
    pub fill: Fill,
    /// The bytes of all records in the log.
    pub log_bytes: u64,
    /// The growth of resident memory, minus `result-memory-bytes`.
    pub memory_bytes: u64,
    /// The longest latency of a command since the previous stop.
    pub pause: Duration,
}

/// One round of idemd.
#[derive(Clone, Debug)]
pub struct IdemdRound {
    /// The stops, smallest first.
    pub stops: Vec<Stop>,
    /// The time from the start of the process until it is ready, after SIGKILL.
    pub start: Duration,
    /// The resident memory after that start.
    pub resident_bytes: u64,
    /// Replays per second of results that are in no cache.
    pub replay_rate: f64,
    /// The p99 latency of one other client's BEGINs: alone, beside replays from memory, and beside replays from disk.
    pub bystander_p99: [Duration; 3],
    /// The time until a new replica serves a full copy.
    pub copy: Duration,
}

/// One round of PostgreSQL.
#[derive(Clone, Debug)]
pub struct PostgresRound {
    /// The output of `postgres --version`.
    pub version: String,
    /// The whole fill.
    pub fill: Fill,
    /// Replays per second of results that are in no cache.
    pub replay_rate: f64,
}

/// One round of both systems.
#[derive(Clone, Debug)]
pub struct Capacity {
    /// The size of each result.
    pub result_bytes: usize,
    /// idemd.
    pub idemd: IdemdRound,
    /// `None` if PostgreSQL cannot run on this machine.
    pub postgres: Option<PostgresRound>,
}

impl Capacity {
    /// The size of one key and its completed record.
    pub fn record_bytes(&self) -> u64 {
        KEY_AND_RECORD_BYTES + self.result_bytes as u64
    }
}

/// Measures one round. The order of the systems alternates.
pub fn round(testbed: &Testbed, options: &Options, round: usize) -> Result<Capacity, Failure> {
    let first = (round % 2 == 1).then(|| postgres::measure(testbed, options));
    let idemd = idemd::measure(testbed, options)?;
    let postgres = first.unwrap_or_else(|| postgres::measure(testbed, options))?;
    Ok(Capacity {
        result_bytes: options.result_bytes,
        idemd,
        postgres,
    })
}

/// The bytes in the write calls of a process and its children.
///
/// The field `write_bytes` is useless here. It counts a whole folio for each small write, six times what the device received.
fn written_bytes(pid: u32) -> Result<u64, Failure> {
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
struct Device {
    dir: PathBuf,
    before: Option<u64>,
}

impl Device {
    fn watch(dir: &Path) -> Device {
        let mut device = Device {
            dir: dir.to_owned(),
            before: Some(0),
        };
        device.before = device.written_bytes();
        device
    }

    fn written_bytes(&self) -> Option<u64> {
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

fn disk_bytes(dir: &Path) -> Result<u64, Failure> {
    sum_files(dir, |file| Ok(file.metadata()?.len())).map_err(Failure::io(dir.display()))
}

/// Removes a directory's files from the page cache. This needs no privilege.
fn evict(dir: &Path) -> Result<(), Failure> {
    let evict_file = |file: &File| {
        file.sync_data()?;
        fadvise(file, 0, None, Advice::DontNeed)?;
        Ok(0)
    };
    sum_files(dir, evict_file)
        .map(drop)
        .map_err(Failure::io(dir.display()))
}
