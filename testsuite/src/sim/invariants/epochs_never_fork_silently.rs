//! An epoch number and an lsn identify one record, on all nodes and for all time.
//!
//! Fences and elections compare only these numbers. The other checks ignore records that no reply has revealed.

use std::collections::BTreeMap;

use idem_protocol::Lsn;
use idem_protocol::wal::RawRecord;

/// The CRC of every record that any node has held.
#[derive(Default)]
pub(super) struct Records(BTreeMap<(u64, Lsn), u32>);

impl Records {
    pub(super) fn check(&mut self, epoch: u64, raw: &RawRecord<'_>) -> Result<(), String> {
        if *self.0.entry((epoch, raw.lsn)).or_insert(raw.crc) != raw.crc {
            return Err(format!("epoch {epoch} has two records at lsn {}", raw.lsn));
        }
        Ok(())
    }
}
