//! Counts the keys of a shard by hash slot.

use idem_protocol::shard::SlotSet;
use idem_protocol::slot::{SLOT_COUNT, slot};

/// The number of entries in each slot of one database.
#[derive(Debug)]
pub(super) struct SlotCounts(Box<[u32]>);

impl SlotCounts {
    pub(super) fn new() -> SlotCounts {
        SlotCounts(vec![0; SLOT_COUNT.into()].into())
    }

    pub(super) fn add(&mut self, key: &[u8]) {
        self.0[usize::from(slot(key))] += 1;
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.0[usize::from(slot(key))] -= 1;
    }

    pub(super) fn sum(&self, slots: &SlotSet) -> u64 {
        let counts = slots
            .ranges()
            .flat_map(|range| &self.0[usize::from(*range.start())..=usize::from(*range.end())]);
        counts.map(|count| u64::from(*count)).sum()
    }
}
