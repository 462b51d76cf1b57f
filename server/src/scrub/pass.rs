//! The thread of one scrub pass.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use idem_store::IoBudget;
use idem_wal::scrub::{self, Finding, Pace, Plan};
use idem_wal::storage::DiskStorage;

use crate::os::clock::boot_time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// All files, slowly.
    Regular,
    /// The segments and the snapshots, at full speed.
    Urgent,
}

#[derive(Debug)]
pub(crate) enum ScrubReport {
    Found(Finding),
    Ended(Kind, Duration, io::Result<()>),
}

/// A running pass. Dropping it ends the thread, which then reports nothing more. The thread only reads, so nothing waits
/// for it.
#[derive(Debug)]
pub(crate) struct Pass {
    is_dropped: Arc<AtomicBool>,
}

impl Pass {
    pub(crate) fn spawn(
        storage: DiskStorage,
        kind: Kind,
        plan: Plan,
        budget: IoBudget,
        report: impl Fn(ScrubReport) + Send + 'static,
    ) -> io::Result<Pass> {
        let is_dropped = Arc::new(AtomicBool::new(false));
        let began = Instant::now();
        let seen = Arc::clone(&is_dropped);
        let resumed = Mutex::new(began);
        let pace: Pace = Arc::new(move || {
            if kind == Kind::Regular {
                let mut resumed = resumed.lock().unwrap_or_else(PoisonError::into_inner);
                std::thread::sleep(budget.charge_scrub(resumed.elapsed(), boot_time()));
                *resumed = Instant::now();
            }
            !seen.load(Relaxed)
        });
        std::thread::Builder::new()
            .name("idem-scrub".to_owned())
            .spawn(move || {
                let result = scrub::run(&storage, &plan, &pace, &mut |finding| {
                    report(ScrubReport::Found(finding))
                });
                if pace() {
                    report(ScrubReport::Ended(kind, began.elapsed(), result));
                }
            })?;
        Ok(Pass { is_dropped })
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.is_dropped.store(true, Relaxed);
    }
}
