//! Counts the keys of a shard by hash slot.

use super::entry::EntryRef;
use idem_protocol::shard::SlotSet;
use idem_protocol::slot::{SLOT_COUNT, slot};

/// The number of entries in each slot of one database, without its items. The catalog counts those.
#[derive(Debug)]
pub(super) struct SlotCounts(Box<[u32]>);

impl SlotCounts {
    pub(super) fn new() -> SlotCounts {
        SlotCounts(vec![0; SLOT_COUNT.into()].into())
    }

    pub(super) fn add(&mut self, entry: EntryRef<'_>) {
        if entry.item().is_none() {
            self.0[usize::from(slot(entry.key()))] += 1;
        }
    }

    pub(super) fn remove(&mut self, entry: EntryRef<'_>) {
        if entry.item().is_none() {
            self.0[usize::from(slot(entry.key()))] -= 1;
        }
    }

    pub(super) fn sum(&self, slots: &SlotSet) -> u64 {
        let counts = slots
            .ranges()
            .flat_map(|range| &self.0[usize::from(*range.start())..=usize::from(*range.end())]);
        counts.map(|count| u64::from(*count)).sum()
    }
}
