//! A simulated disk. This page defines the fault model that the log must survive.
//!
//! A file has *volatile* contents (the page cache, which reads return) and *durable* contents. A write dirties its
//! pages one at a time, and each page counts as one operation. Directory entries are also volatile until they are
//! synced.
//!
//! A test holds the [`SimDisk`]. A [`SimStorage`] is the view of one process, and a *boot* is the lifetime of that
//! process.
//!
//! # Possible faults
//!
//! * **Kill** ([`SimDisk::kill`]): the volatile state survives. [`SimDisk::crash_after`] stops the process between any
//!   two operations, including two pages of one write.
//! * **Power loss** ([`SimDisk::power_loss`]): each dirty page independently keeps its durable content or any version
//!   since the last successful sync. Any subset of the unsynced directory operations survives, in order. A rename is
//!   atomic.
//! * **Failed sync** ([`SimDisk::fail_sync_at`]): all pages are marked clean, but only some become durable. A later
//!   sync succeeds without writing them. After [`SimDisk::evict`], such a page reads as its durable content. A failed
//!   directory sync leaves its operations unsynced.
//! * **Failed read** of a file or directory ([`SimDisk::fail_reads`], [`SimDisk::fail_list`]).
//! * **Full disk** ([`SimDisk::set_space`]): a write that extends a file is short, then fails. Overwriting needs no
//!   space, and removing a file frees its space.
//! * **Failed or short writes, failed renames** ([`SimDisk::fail_writes`], [`SimDisk::short_writes`],
//!   [`SimDisk::fail_renames`]).
//! * **Corruption** ([`SimDisk::flip`] and related methods): a test changes the volatile and the durable state
//!   directly.
//!
//! # Not modeled
//!
//! Tearing within a page (use smaller pages instead), a successful sync that skips dirty pages, misdirected writes, and
//! dangling directory entries.
//!
//! After a crash, every call of the same boot returns an error that [`is_crash`] recognizes. All randomness comes from
//! seeds.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use super::Dir;

mod bytes;
mod loss;
mod machine;
mod platter;
mod process;
mod random;

pub use loss::Unsynced;
pub use machine::is_crash;
use machine::{Faults, Machine, lock};
use platter::Platter;
pub use process::{SimFile, SimStorage};
pub use random::SplitMix;

/// The default page size.
pub const PAGE_BYTES: usize = 4096;

/// The hardware: a disk that outlives the processes using it. Clones are handles to the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk(Arc<Mutex<Machine>>);

/// A disk's whole state at one moment. Cheap to clone: files are shared until they are changed.
#[derive(Clone, Debug)]
pub struct Image(Platter);

impl Default for SimDisk {
    fn default() -> Self {
        SimDisk::new()
    }
}

impl SimDisk {
    /// An empty disk: an existing, empty data directory.
    pub fn new() -> SimDisk {
        SimDisk::with_page_bytes(PAGE_BYTES)
    }

    /// Like [`SimDisk::new`], with another page size (at least 1). Use 512 to tear writes at sector boundaries.
    pub fn with_page_bytes(page_bytes: usize) -> SimDisk {
        SimDisk::from_image(&Image(Platter::new(page_bytes)))
    }

    /// Creates an independent disk from `image`, without faults.
    pub fn from_image(image: &Image) -> SimDisk {
        SimDisk(Arc::new(Mutex::new(Machine {
            platter: image.0.clone(),
            faults: Faults::default(),
            boot: 0,
            crashed: false,
            operations: 0,
            trace: None,
        })))
    }

    /// The storage for the process of the current boot.
    pub fn storage(&self) -> SimStorage {
        SimStorage::new(Arc::clone(&self.0), self.machine().boot)
    }

    /// The whole state, unsynced pages and names included.
    pub fn image(&self) -> Image {
        Image(self.machine().platter.clone())
    }

    /// Resets the disk to `image` and starts a new boot. Clears the faults and the operation count.
    pub fn restore(&self, image: &Image) {
        let mut machine = self.machine();
        machine.platter = image.0.clone();
        machine.faults = Faults::default();
        machine.operations = 0;
        machine.next_boot();
    }

    /// The volatile contents of all files.
    pub fn contents(&self) -> BTreeMap<(Dir, String), Vec<u8>> {
        self.machine().platter.contents()
    }

    /// The number of mutating operations so far: creations, page writes, syncs, renames, removals and length changes.
    pub fn operations(&self) -> u64 {
        self.machine().operations
    }

    /// Lets `operations` more operations succeed, then crashes.
    pub fn crash_after(&self, operations: u64) {
        self.machine().faults.crash_after = Some(operations);
    }

    /// Whether the present boot has crashed.
    pub fn is_crashed(&self) -> bool {
        self.machine().crashed
    }

    /// Fails the `nth` file or directory sync from now; 1 is the next. `seed` selects the pages that still become
    /// durable.
    pub fn fail_sync_at(&self, nth: u64, seed: u64) {
        let mut machine = self.machine();
        machine.faults.fail_sync_in = Some(nth.max(1));
        machine.faults.seed = seed;
    }

    /// After `after` more calls every write fails with an error of this kind, until [`SimDisk::heal_writes`].
    pub fn fail_writes(&self, after: u64, kind: io::ErrorKind) {
        self.machine().faults.fail_writes = Some((after, kind));
    }

    /// From now on every rename fails with an error of this kind and changes nothing, until [`SimDisk::heal_writes`].
    pub fn fail_renames(&self, kind: io::ErrorKind) {
        self.machine().faults.fail_renames = Some(kind);
    }

    /// Ends [`SimDisk::fail_writes`], [`SimDisk::fail_renames`] and [`SimDisk::short_writes`].
    pub fn heal_writes(&self) {
        let mut machine = self.machine();
        machine.faults.fail_writes = None;
        machine.faults.fail_renames = None;
        machine.faults.short_writes = None;
    }

    /// From now on one call writes at most `bytes` (at least 1).
    pub fn short_writes(&self, bytes: usize) {
        self.machine().faults.short_writes = Some(bytes.max(1));
    }

    /// Reads of this file fail, in this boot and later ones; opening it works.
    pub fn fail_reads(&self, dir: Dir, name: &str) {
        self.machine()
            .faults
            .unreadable
            .push((dir, Some(name.to_owned())));
    }

    /// Listing this directory fails.
    pub fn fail_list(&self, dir: Dir) {
        self.machine().faults.unreadable.push((dir, None));
    }

    /// Limits the total growth of files to `bytes`. `None` removes the limit.
    pub fn set_space(&self, bytes: Option<u64>) {
        self.machine().faults.space = bytes;
    }

    /// Syncs of directories succeed and do nothing: a deliberately broken disk.
    pub fn ignore_directory_syncs(&self) {
        self.machine().faults.no_directory_sync = true;
    }

    /// Starts a new trace of operations, with lines such as `write wal/new.tmp 0+4096`, `sync dir wal` and `rename
    /// wal/a b`.
    pub fn start_trace(&self) {
        self.machine().trace = Some(Vec::new());
    }

    /// The operations since [`SimDisk::start_trace`].
    pub fn trace(&self) -> Vec<String> {
        self.machine().trace.clone().unwrap_or_default()
    }

    /// Kills the process and starts a new boot. The volatile state survives.
    pub fn kill(&self) {
        self.machine().next_boot();
    }

    /// All unsynced changes, in the order in which [`SimDisk::power_loss`] visits them.
    pub fn unsynced(&self) -> Vec<Unsynced> {
        let mut all = Vec::new();
        self.image().0.power_loss(&mut |change| {
            all.push(*change);
            0
        });
        all
    }

    /// Simulates a power loss and starts a new boot.
    ///
    /// `keep` selects the surviving version of each unsynced change. 0 loses the change, and 1 is the oldest version.
    /// [`Unsynced::versions`] or more is the newest.
    pub fn power_loss(&self, keep: &mut dyn FnMut(&Unsynced) -> usize) {
        let mut machine = self.machine();
        machine.platter.power_loss(keep);
        machine.next_boot();
    }

    /// A power loss that keeps none, some or all of the unsynced changes, depending on `seed`.
    pub fn power_loss_seeded(&self, seed: u64) {
        let mut rng = SplitMix(seed);
        let mut percent = [0, 20, 50, 80, 100][rng.below(5)];
        let names = [0, 50, 100][rng.below(3)];
        self.power_loss(&mut |what| {
            if *what == Unsynced::Name {
                percent = names;
            }
            if rng.below(100) >= percent {
                0
            } else if rng.below(100) < 70 {
                usize::MAX
            } else {
                1 + rng.below(what.versions())
            }
        });
    }

    /// Evicts each clean page with probability `percent`. Returns the number of pages whose content changed, which
    /// happens only after a failed sync.
    pub fn evict(&self, percent: usize, seed: u64) -> usize {
        let mut rng = SplitMix(seed);
        self.machine().platter.evict(&mut |_| rng.below(100) < percent)
    }

    fn machine(&self) -> MutexGuard<'_, Machine> {
        lock(&self.0)
    }
}

#[cfg(test)]
mod tests;
