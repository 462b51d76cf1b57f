//! In every log, the lsns have no gap, and the times and epoch numbers never decrease.
//!
//! The other checks compare logs with each other, so they accept a disorder that all nodes share.

use idem_protocol::UnixMs;
use idem_protocol::wal::{RawRecord, Record};

/// The position after the last checked record.
#[derive(Debug, Default)]
pub(super) struct Cursor {
    pub(super) end: usize,
    pub(super) epoch: u64,
    time: UnixMs,
}

impl Cursor {
    pub(super) fn advance(&mut self, raw: &RawRecord<'_>, record: &Record<'_>) -> Result<(), String> {
        let (previous, epoch) = match record {
            Record::EpochStart { previous, epoch, .. } => (previous.number, epoch.number),
            _ => (self.epoch, self.epoch),
        };
        if raw.lsn.get() != self.end as u64
            || raw.time < self.time
            || previous != self.epoch
            || epoch < self.epoch.max(1)
        {
            return Err(format!(
                "{record:?} with lsn {} and time {} follows {self:?}",
                raw.lsn, raw.time
            ));
        }
        *self = Cursor {
            end: self.end + raw.bytes.len(),
            epoch,
            time: raw.time,
        };
        Ok(())
    }
}
