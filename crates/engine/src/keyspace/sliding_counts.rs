//! Counts the memory of the sliding records of each name, as they enter and leave a database.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::entry::EntryRef;
use crate::sliding::{SlidingGroup, SlidingUsage};

/// At least the memory of one name with its nodes in both trees.
const NAME_BYTES: usize = 400;

/// The sliding records of one database.
#[derive(Debug, Default)]
pub(super) struct SlidingCounts {
    records: u64,
    bytes: u64,
    granted: BytesByName,
    forgotten: BytesByName,
}

/// Has only the names with a record. Clients choose them, so no step may visit them all.
#[derive(Debug, Default)]
struct BytesByName {
    bytes: BTreeMap<Arc<[u8]>, u64>,
    ranking: BTreeSet<(u64, Arc<[u8]>)>,
}

impl BytesByName {
    fn change(&mut self, name: &[u8], change: impl FnOnce(u64) -> u64) {
        let (name, old_bytes) = self.bytes.remove_entry(name).unwrap_or_else(|| (name.into(), 0));
        self.ranking.remove(&(old_bytes, Arc::clone(&name)));
        let new_bytes = change(old_bytes);
        if new_bytes > 0 {
            self.ranking.insert((new_bytes, Arc::clone(&name)));
            self.bytes.insert(name, new_bytes);
        }
    }

    fn largest(&self, is_forgotten: bool) -> Option<(u64, SlidingGroup<'_>)> {
        let (bytes, name) = self.ranking.last()?;
        Some((*bytes, SlidingGroup { name, is_forgotten }))
    }
}

impl SlidingCounts {
    /// The memory of the counts themselves.
    pub(super) fn memory_bytes(&self) -> usize {
        (self.granted.bytes.len() + self.forgotten.bytes.len()) * NAME_BYTES
    }

    #[inline]
    pub(super) fn add(&mut self, entry: EntryRef<'_>) {
        if let Some(group) = entry.sliding_group() {
            self.records += 1;
            self.bytes += entry.memory_bytes();
            self.names_mut(group)
                .change(group.name, |bytes| bytes + entry.memory_bytes());
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, entry: EntryRef<'_>) {
        if let Some(group) = entry.sliding_group() {
            self.records -= 1;
            self.bytes -= entry.memory_bytes();
            self.names_mut(group)
                .change(group.name, |bytes| bytes - entry.memory_bytes());
        }
    }

    pub(super) fn usage(&self) -> SlidingUsage<'_> {
        SlidingUsage {
            records: self.records,
            bytes: self.bytes,
            largest: self.granted.largest(false).max(self.forgotten.largest(true)),
        }
    }

    pub(super) fn bytes_of(&self, group: SlidingGroup<'_>) -> u64 {
        let names = match group.is_forgotten {
            true => &self.forgotten,
            false => &self.granted,
        };
        names.bytes.get(group.name).copied().unwrap_or(0)
    }

    fn names_mut(&mut self, group: SlidingGroup<'_>) -> &mut BytesByName {
        match group.is_forgotten {
            true => &mut self.forgotten,
            false => &mut self.granted,
        }
    }
}
