//! Counts the entries of each prefix as they enter and leave a database.

use super::entry::EntryRef;
use crate::prefixes::{KeyPrefixes, MemoryCounts, PendingCounts};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) pending: PendingCounts,
    pub(super) memory: MemoryCounts,
}

impl Counts {
    #[inline]
    pub(super) fn add(&mut self, entry: EntryRef<'_>) {
        self.memory.records += 1;
        self.memory.bytes += entry.memory_bytes();
        if let Some(count) = self.count_of_state(entry) {
            *count += 1;
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, entry: EntryRef<'_>) {
        self.memory.records -= 1;
        self.memory.bytes -= entry.memory_bytes();
        if let Some(count) = self.count_of_state(entry) {
            *count -= 1;
        }
    }

    #[inline]
    fn count_of_state(&mut self, entry: EntryRef<'_>) -> Option<&mut u64> {
        if !entry.is_pending() {
            return entry.is_released().then_some(&mut self.memory.released);
        }
        Some(if entry.is_forgotten() {
            &mut self.pending.forgotten
        } else {
            &mut self.pending.operations
        })
    }
}

/// The counts of one database.
#[derive(Debug, Default)]
pub(super) struct CountsByPrefix {
    /// Only the names are current. The keyspace has the limits.
    prefixes: KeyPrefixes,
    counts: Vec<Counts>,
}

impl CountsByPrefix {
    pub(super) fn new(prefixes: &KeyPrefixes) -> CountsByPrefix {
        CountsByPrefix {
            prefixes: prefixes.clone(),
            counts: vec![Counts::default(); prefixes.list().len()],
        }
    }

    pub(super) fn get(&self, prefix: usize) -> &Counts {
        &self.counts[prefix]
    }

    /// The counts of the key's prefix, or `None` if no prefixes are listed.
    #[inline]
    pub(super) fn of_key(&mut self, key: &[u8]) -> Option<&mut Counts> {
        Some(&mut self.counts[self.prefixes.index_of(key)?])
    }
}
