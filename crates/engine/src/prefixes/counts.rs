//! Counts the pending records of each prefix as they enter and leave a database.

use super::list::KeyPrefixes;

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

#[derive(Debug, Default)]
pub(crate) struct PendingByPrefix {
    /// Only the names are current. The keyspace has the limits.
    prefixes: KeyPrefixes,
    counts: Vec<PendingCounts>,
}

impl PendingByPrefix {
    pub(crate) fn new(prefixes: &KeyPrefixes) -> PendingByPrefix {
        PendingByPrefix {
            prefixes: prefixes.clone(),
            counts: vec![PendingCounts::default(); prefixes.list().len()],
        }
    }

    pub(crate) fn get(&self, prefix: usize) -> PendingCounts {
        self.counts[prefix]
    }

    /// `is_forgotten` decodes the record, so it runs only if the key has a prefix.
    pub(crate) fn add(&mut self, key: &[u8], is_forgotten: impl FnOnce() -> bool) {
        if let Some(count) = self.count_of(key, is_forgotten) {
            *count += 1;
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8], is_forgotten: impl FnOnce() -> bool) {
        if let Some(count) = self.count_of(key, is_forgotten) {
            *count -= 1;
        }
    }

    #[inline]
    fn count_of(&mut self, key: &[u8], is_forgotten: impl FnOnce() -> bool) -> Option<&mut u64> {
        let pending = &mut self.counts[self.prefixes.index_of(key)?];
        Some(if is_step(key) {
            &mut pending.steps
        } else if is_forgotten() {
            &mut pending.forgotten
        } else {
            &mut pending.operations
        })
    }
}
