//! Keeps a backup's [clock offset](idem_protocol::clock) current, as a replica does. A restore and a merge depend on it.

use std::time::Instant;

use idem_cli::text::now_ms;
use idem_protocol::UnixMs;
use idem_protocol::clock::{Lead, is_offset_outdated};
use idem_replica::LinkError;
use idem_replica::first_copy::LocalLog;

/// The primary's clock, as the heartbeats of one link show it.
pub(super) struct OffsetWatch {
    lead: Lead,
    began: Instant,
    stored_ms: i64,
    /// `None` before the first heartbeat.
    present_ms: Option<i64>,
}

impl OffsetWatch {
    pub(super) fn new(log: &LocalLog) -> OffsetWatch {
        OffsetWatch {
            lead: Lead::default(),
            began: Instant::now(),
            stored_ms: log.clock_offset_ms(),
            present_ms: None,
        }
    }

    /// Takes a heartbeat with the primary's `time`.
    pub(super) fn heartbeat(&mut self, time: UnixMs, log: &mut LocalLog) -> Result<(), LinkError> {
        let wall_ms = now_ms();
        let own_ms = wall_ms.saturating_add_signed(self.present_ms.unwrap_or(self.stored_ms));
        let is_fresh = self.present_ms.is_none();
        let time_ms = self
            .lead
            .correct(time.get(), own_ms, is_fresh, self.began.elapsed());
        let offset_ms = time_ms.cast_signed() - wall_ms.cast_signed();
        self.present_ms = Some(offset_ms);
        if is_offset_outdated(self.stored_ms, offset_ms) {
            log.store_clock_offset(offset_ms)?;
            self.stored_ms = offset_ms;
        }
        Ok(())
    }
}
