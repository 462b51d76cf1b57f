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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::Dir;

mod bytes;
mod loss;
mod platter;
mod process;

pub use loss::Unsynced;
use platter::Platter;
pub use process::{SimFile, SimStorage};

/// The default page size.
pub const PAGE_BYTES: usize = 4096;

/// The hardware: a disk that outlives the processes using it. Clones are handles to the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk(Arc<Mutex<Machine>>);

/// A disk's whole state at one moment. Cheap to clone: files are shared until they are changed.
#[derive(Clone, Debug)]
pub struct Image(Platter);

/// The disk state and the injected faults.
#[derive(Debug)]
struct Machine {
    platter: Platter,
    faults: Faults,
    /// The current boot. Handles from earlier boots return a crash error.
    boot: u64,
    crashed: bool,
    /// The number of mutating operations since the disk was created or restored.
    operations: u64,
    trace: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default)]
struct Faults {
    /// The operations that still succeed before the crash.
    crash_after: Option<u64>,
    /// Counts down to the sync that fails.
    fail_sync_in: Option<u64>,
    /// The writes that still succeed, and the error of all later ones.
    fail_writes: Option<(u64, io::ErrorKind)>,
    short_writes: Option<usize>,
    /// The error of every rename.
    fail_renames: Option<io::ErrorKind>,
    unreadable: Vec<(Dir, Option<String>)>,
    space: Option<u64>,
    no_directory_sync: bool,
    seed: u64,
}

/// The error after a crash; see [`is_crash`].
#[derive(Debug, thiserror::Error)]
#[error("the simulated machine has stopped")]
struct Crashed;

/// Whether the error is a simulated crash.
pub fn is_crash(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Crashed>())
}

fn crash() -> io::Error {
    io::Error::other(Crashed)
}

/// EIO, as the kernel reports it for a failing device.
fn broken() -> io::Error {
    rustix::io::Errno::IO.into()
}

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
        SimStorage::new(self.clone(), self.machine().boot)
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
        self.machine().platter.unsynced()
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
            if let Unsynced::Name { .. } = what {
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
        // A panicking test thread must not hide its message behind a poisoned lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Machine {
    fn next_boot(&mut self) {
        self.boot += 1;
        self.crashed = false;
        self.faults.crash_after = None;
        self.faults.fail_sync_in = None;
        self.platter.forget_unreachable();
    }

    /// Counts one mutating operation, or crashes before it.
    fn tick(&mut self) -> io::Result<()> {
        if let Some(left) = &mut self.faults.crash_after {
            if *left == 0 {
                self.crashed = true;
                return Err(crash());
            }
            *left -= 1;
        }
        self.operations += 1;
        Ok(())
    }

    fn note(&mut self, describe: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(describe());
        }
    }

    /// Counts a sync and returns true if it must fail.
    fn sync_fails(&mut self) -> bool {
        match &mut self.faults.fail_sync_in {
            Some(1) => {
                self.faults.fail_sync_in = None;
                true
            }
            Some(left) => {
                *left -= 1;
                false
            }
            None => false,
        }
    }
}

/// A small, portable random number generator (SplitMix64, Steele et al. 2014).
#[derive(Clone, Debug)]
pub struct SplitMix(pub u64);

impl SplitMix {
    /// The next 64 bits.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`; 0 when the bound is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        let bound = super::durable::widen(bound).max(1);
        usize::try_from(self.next_u64() % bound).expect("the remainder is below a usize")
    }
}

#[cfg(test)]
mod tests;
