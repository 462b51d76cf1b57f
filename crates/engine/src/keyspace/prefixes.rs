//! The key prefixes, and their counts over all databases.

use super::Keyspace;
use crate::prefixes::{KeyPrefixes, MemoryCounts, PendingCounts};

impl Keyspace {
    pub(crate) fn prefixes(&self) -> &KeyPrefixes {
        &self.prefixes
    }

    pub(crate) fn set_prefixes(&mut self, prefixes: KeyPrefixes) {
        assert!(
            self.databases.is_empty() || prefixes.has_same_names(&self.prefixes),
            "the counts begin with the first key"
        );
        self.prefixes = prefixes;
    }

    /// The pending records of the prefix with this index, in all databases.
    pub(crate) fn pending_of_prefix(&self, prefix: usize) -> PendingCounts {
        let mut sum = PendingCounts::default();
        for database in self.databases.iter().flatten() {
            let pending = &database.counts_of_prefix(prefix).pending;
            sum.operations += pending.operations;
            sum.forgotten += pending.forgotten;
        }
        sum
    }

    /// The entries of the prefix with this index, in all databases.
    pub(crate) fn memory_of_prefix(&self, prefix: usize) -> MemoryCounts {
        let mut sum = MemoryCounts::default();
        for database in self.databases.iter().flatten() {
            let memory = &database.counts_of_prefix(prefix).memory;
            sum.records += memory.records;
            sum.bytes += memory.bytes;
            sum.released += memory.released;
        }
        sum
    }
}
