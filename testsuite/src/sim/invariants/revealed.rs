//! The part of the log that replies have revealed. The cluster must never take it back.

use std::collections::BTreeMap;

use idem_protocol::shard::{MoveStep, Ownership};
use idem_protocol::wal::{Record, scan};

use super::deadline_is_exact::Deadlines;

#[derive(Default)]
pub(super) struct Revealed {
    pub(super) log: Vec<u8>,
    /// The time of its last record.
    pub(super) time_ms: u64,
    /// The length that the primary of each epoch has revealed.
    pub(super) lengths: BTreeMap<u64, usize>,
    pub(super) ownership: Option<Ownership>,
    deadlines: Deadlines,
}

impl Revealed {
    /// The newest epoch that has replied.
    pub(super) fn epoch(&self) -> u64 {
        self.lengths.keys().next_back().copied().unwrap_or(0)
    }

    pub(super) fn extend(&mut self, prefix: &[u8], epoch: u64) -> Result<(), String> {
        let length = self.lengths.entry(epoch).or_default();
        *length = prefix.len().max(*length);
        let new = prefix.get(self.log.len()..).unwrap_or_default();
        self.log.extend_from_slice(new);
        for (_, raw) in scan::records(new) {
            self.time_ms = raw.time.get();
            let record = raw.decode().expect("an engine has applied the record");
            self.add(record);
            // An import converts the times of its keys, and can repeat them.
            if self
                .ownership
                .as_ref()
                .is_some_and(|own| own.move_at(&[MoveStep::Importing]).is_some())
            {
                self.deadlines = Deadlines::default();
            } else {
                self.deadlines.check(&raw, &record)?;
            }
        }
        Ok(())
    }

    fn add(&mut self, record: Record<'_>) {
        match record {
            Record::Transaction { records } => records.iter().for_each(|(_, part)| self.add(part)),
            Record::Ownership { body } => self.ownership = Ownership::decode(body).ok(),
            _ => {}
        }
    }
}
