//! Samples the resources of a process from the outside, so that the run need not trust the process's own counters.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use idem_harness::files;
use idem_harness::process::Probe;

/// The unit of a file's block count.
const BLOCK_BYTES: u64 = 512;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Resource {
    Memory,
    Descriptors,
    Threads,
    /// Result files and their indexes. Their number varies so much that it would hide a slow leak of other files.
    ResultFiles,
    /// All other files and folders.
    Files,
    Disk,
}

impl Resource {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::Descriptors => "descriptors",
            Resource::Threads => "threads",
            Resource::ResultFiles => "result files",
            Resource::Files => "other files",
            Resource::Disk => "disk",
        }
    }

    pub(crate) fn is_in_bytes(self) -> bool {
        matches!(self, Resource::Memory | Resource::Disk)
    }
}

/// All that a watcher has seen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) process: &'static str,
    /// At equal intervals, oldest first.
    pub(crate) samples: BTreeMap<Resource, Vec<u64>>,
    file_names: BTreeSet<OsString>,
}

impl Usage {
    /// The different files with this extension. It misses files that came and went between two samples.
    pub(crate) fn files_seen(&self, extension: &str) -> usize {
        let has_extension =
            |name: &&OsString| Path::new(name).extension().is_some_and(|own| own == extension);
        self.file_names.iter().filter(has_extension).count()
    }

    fn sample(&mut self, probe: Probe, dir: &Path) {
        let entries = files::walk(dir);
        let names = entries.iter().filter_map(|(path, _)| path.file_name());
        self.file_names.extend(names.map(OsString::from));
        // The copies of a backup share files as hard links, which count once.
        let files = BTreeMap::from_iter(entries.iter().map(|entry| (entry.1.ino(), entry)));
        let result_files = files.values().filter(|(path, _)| is_result_file(path)).count();
        let blocks: u64 = files.values().map(|(_, metadata)| metadata.blocks()).sum();
        for (resource, amount) in [
            (Resource::Memory, probe.anonymous_bytes()),
            (Resource::Descriptors, probe.descriptors() as u64),
            (Resource::Threads, probe.threads()),
            (Resource::ResultFiles, result_files as u64),
            (Resource::Files, (files.len() - result_files) as u64),
            (Resource::Disk, blocks * BLOCK_BYTES),
        ] {
            self.samples.entry(resource).or_default().push(amount);
        }
    }
}

fn is_result_file(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == "res" || extension == "idx")
}

/// Samples one process and its directory in a thread, until it is dropped.
pub(crate) struct Watcher {
    usage: Arc<Mutex<Usage>>,
}

impl Watcher {
    pub(crate) fn start(process: &'static str, pid: u32, dir: PathBuf, interval: Duration) -> Watcher {
        let usage = Arc::new(Mutex::new(Usage {
            process,
            ..Usage::default()
        }));
        let shared = Arc::downgrade(&usage);
        thread::spawn(move || {
            while let Some(usage) = shared.upgrade() {
                lock(&usage).sample(Probe::new(pid), &dir);
                drop(usage);
                thread::sleep(interval);
            }
        });
        Watcher { usage }
    }

    pub(crate) fn usage(&self) -> Usage {
        lock(&self.usage).clone()
    }
}

fn lock(usage: &Mutex<Usage>) -> MutexGuard<'_, Usage> {
    usage.lock().expect("the watched process has not exited")
}
