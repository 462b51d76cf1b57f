//! Counts the entries of each prefix as they enter and leave a database.

use super::list::KeyPrefixes;
use crate::keyspace::EntryRef;

/// The pending records of one prefix. An expired record counts until a tick removes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingCounts {
    /// The records that count against the limit.
    pub operations: u64,
    /// The forgotten operations, which count against the same limit on their own.
    pub forgotten: u64,
    /// The records with `#` in their key.
    pub steps: u64,
}

/// The libraries store a step of the operation `key` under `key#name`.
pub(crate) fn is_step(key: &[u8]) -> bool {
    memchr::memchr(b'#', key).is_some()
}

/// The entries of one prefix that are in memory: IDEM records in any state, their steps, and ordinary keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryCounts {
    /// All entries.
    pub records: u64,
    /// Their keys and values. The table and the wheel need about 13 more bytes per entry.
    pub bytes: u64,
    /// The released records among them.
    pub released: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) pending: PendingCounts,
    pub(crate) memory: MemoryCounts,
}

impl Counts {
    #[inline]
    pub(crate) fn add(&mut self, entry: EntryRef<'_>) {
        self.memory.records += 1;
        self.memory.bytes += entry.memory_bytes();
        if let Some(count) = self.count_of_state(entry) {
            *count += 1;
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, entry: EntryRef<'_>) {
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
        Some(if is_step(entry.key()) {
            &mut self.pending.steps
        } else if entry.is_forgotten() {
            &mut self.pending.forgotten
        } else {
            &mut self.pending.operations
        })
    }
}

/// The counts of one database.
#[derive(Debug, Default)]
pub(crate) struct CountsByPrefix {
    /// Only the names are current. The keyspace has the limits.
    prefixes: KeyPrefixes,
    counts: Vec<Counts>,
}

impl CountsByPrefix {
    pub(crate) fn new(prefixes: &KeyPrefixes) -> CountsByPrefix {
        CountsByPrefix {
            prefixes: prefixes.clone(),
            counts: vec![Counts::default(); prefixes.list().len()],
        }
    }

    pub(crate) fn get(&self, prefix: usize) -> &Counts {
        &self.counts[prefix]
    }

    /// The counts of the key's prefix, or `None` if no prefixes are listed.
    #[inline]
    pub(crate) fn of_key(&mut self, key: &[u8]) -> Option<&mut Counts> {
        Some(&mut self.counts[self.prefixes.index_of(key)?])
    }
}
