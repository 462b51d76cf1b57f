//! The state that a simulated disk shares with its processes: the platter, the injected faults and the boot.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::platter::Platter;
use crate::storage::Dir;

/// The disk state and the injected faults.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) platter: Platter,
    pub(super) faults: Faults,
    /// The current boot. Handles from earlier boots return a crash error.
    pub(super) boot: u64,
    pub(super) crashed: bool,
    /// The number of mutating operations since the disk was created or restored.
    pub(super) operations: u64,
    pub(super) trace: Option<Vec<String>>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    /// The operations that still succeed before the crash.
    pub(super) crash_after: Option<u64>,
    /// Counts down to the sync that fails.
    pub(super) fail_sync_in: Option<u64>,
    /// The writes that still succeed, and the error of all later ones.
    pub(super) fail_writes: Option<(u64, io::ErrorKind)>,
    pub(super) short_writes: Option<usize>,
    /// The error of every rename.
    pub(super) fail_renames: Option<io::ErrorKind>,
    pub(super) unreadable: Vec<(Dir, Option<String>)>,
    pub(super) space: Option<u64>,
    pub(super) no_directory_sync: bool,
    pub(super) seed: u64,
}

/// The error after a crash; see [`is_crash`].
#[derive(Debug, thiserror::Error)]
#[error("the simulated machine has stopped")]
struct Crashed;

/// Whether the error is a simulated crash.
pub fn is_crash(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Crashed>())
}

pub(super) fn crash() -> io::Error {
    io::Error::other(Crashed)
}

/// EIO, as the kernel reports it for a failing device.
pub(super) fn broken() -> io::Error {
    rustix::io::Errno::IO.into()
}

impl Machine {
    pub(super) fn next_boot(&mut self) {
        self.boot += 1;
        self.crashed = false;
        self.faults.crash_after = None;
        self.faults.fail_sync_in = None;
        self.platter.forget_unreachable();
    }

    /// Counts one mutating operation, or crashes before it.
    pub(super) fn tick(&mut self) -> io::Result<()> {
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

    pub(super) fn note(&mut self, describe: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(describe());
        }
    }

    /// Counts a sync and returns true if it must fail.
    pub(super) fn sync_fails(&mut self) -> bool {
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

pub(super) fn lock(machine: &Mutex<Machine>) -> MutexGuard<'_, Machine> {
    // A panicking test thread must not hide its message behind a poisoned lock.
    machine.lock().unwrap_or_else(PoisonError::into_inner)
}
