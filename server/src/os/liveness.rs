//! Tells other threads whether the core loop runs. `/healthz` and the systemd watchdog read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The heartbeat of the core loop. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Liveness {
    origin: Instant,
    /// The last beat in milliseconds after `origin`.
    beat_ms: Arc<AtomicU64>,
}

impl Default for Liveness {
    fn default() -> Liveness {
        Liveness {
            origin: Instant::now(),
            beat_ms: Arc::default(),
        }
    }
}

impl Liveness {
    /// Records a beat. The core loop beats ten times a second, and once a second while its log is not open.
    pub(crate) fn beat(&self) {
        let ms = u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.beat_ms.store(ms, Ordering::Relaxed);
    }

    /// The time since the last beat.
    pub(crate) fn silent_for(&self) -> Duration {
        let beat = Duration::from_millis(self.beat_ms.load(Ordering::Relaxed));
        self.origin.elapsed().saturating_sub(beat)
    }
}
