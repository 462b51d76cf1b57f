//! Tells other threads whether the core loop runs. `/healthz` and the systemd watchdog read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const SUSPENDED: u64 = u64::MAX;

/// The heartbeat of the core loop. Clones share it. It starts suspended.
#[derive(Clone, Debug)]
pub struct Liveness {
    origin: Instant,
    /// The last beat in milliseconds after `origin`, or [`SUSPENDED`].
    beat_ms: Arc<AtomicU64>,
}

impl Default for Liveness {
    fn default() -> Liveness {
        Liveness {
            origin: Instant::now(),
            beat_ms: Arc::new(AtomicU64::new(SUSPENDED)),
        }
    }
}

impl Liveness {
    /// Records a beat. The core loop beats ten times a second, and once a second during a shutdown.
    pub fn beat(&self) {
        let ms = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(SUSPENDED);
        self.beat_ms.store(ms, Ordering::Relaxed);
    }

    /// Expects no beats until the next one. Recovery and a first copy have no core loop and no time limit.
    pub fn suspend(&self) {
        self.beat_ms.store(SUSPENDED, Ordering::Relaxed);
    }

    /// The time since the last beat, or zero while suspended.
    pub fn silent_for(&self) -> Duration {
        let beat = Duration::from_millis(self.beat_ms.load(Ordering::Relaxed));
        self.origin.elapsed().saturating_sub(beat)
    }
}
