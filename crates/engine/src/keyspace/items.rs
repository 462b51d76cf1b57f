//! The table's part in result files: it keeps the recent items, and releases those that a file can supply.

use idem_protocol::Lsn;

use super::entry::EntryRef;
use super::{Keyspace, PREFETCH_KEYS};
use crate::results::Catalog;

impl Keyspace {
    /// The result files.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// The result files, for their writer. No public method changes the data.
    pub fn catalog_mut(&mut self) -> &mut Catalog {
        &mut self.catalog
    }

    /// The size of the items in the table, with their keys.
    #[inline]
    pub fn resident_bytes(&self) -> u64 {
        self.databases
            .iter()
            .flatten()
            .map(|database| database.entries().residents().bytes())
            .sum()
    }

    /// The number of items in the table.
    pub fn residents(&self) -> u64 {
        self.existing()
            .map(|(_, database)| database.entries().residents().count())
            .sum()
    }

    /// Removes the oldest items below `below` from the table, until they fit into `keep_bytes`.
    /// Returns true if it has stopped after about `budget` items instead.
    pub fn release(&mut self, below: Lsn, keep_bytes: u64, budget: usize) -> bool {
        let position = |entry: EntryRef<'_>| {
            entry
                .item()
                .map(|item| item.position)
                .filter(|at| *at < below.get())
        };
        for _ in 0..budget.div_ceil(PREFETCH_KEYS) {
            let mut excess = self.resident_bytes().saturating_sub(keep_bytes);
            let oldest = self.existing().filter_map(|(db, database)| {
                Some((position(database.entries().oldest_items().next()?)?, db))
            });
            let Some((_, db)) = oldest.min().filter(|_| excess > 0) else {
                return false;
            };
            let Some(database) = &mut self.databases[usize::from(db)] else {
                return false;
            };
            let mut hashes = smallvec::SmallVec::<u64, PREFETCH_KEYS>::new();
            for entry in database.entries().oldest_items().take(PREFETCH_KEYS) {
                if excess == 0 || position(entry).is_none() {
                    break;
                }
                excess = excess.saturating_sub(entry.resident_bytes());
                self.catalog.scan_order.remove_key(db, entry.key());
                hashes.push(self.hasher.hash(entry.key()));
            }
            hashes.iter().for_each(|hash| database.prefetch(*hash));
            hashes.iter().for_each(|hash| database.remove_oldest_item(*hash));
        }
        true
    }

    /// Whether an entry is an item of an indexed file.
    pub(crate) fn is_indexed(&self, entry: &EntryRef<'_>) -> bool {
        entry
            .item()
            .is_some_and(|item| item.position < self.catalog.indexed().get())
    }

    /// Whether an entry is an item of slots that have left. No record deletes it, because only some nodes have it in the table.
    #[inline]
    pub(super) fn is_hidden(&self, db: u8, entry: &EntryRef<'_>) -> bool {
        entry
            .item()
            .is_some_and(|item| self.catalog.hides(db, entry.key(), item))
    }

    /// Checks up to `budget` returned keys, and forgets those that have expired or are in a file again.
    pub(super) fn prune_scan_order(&mut self, budget: usize) {
        for _ in 0..budget {
            let Some((db, key)) = self.catalog.scan_order.next_to_prune() else {
                return;
            };
            if self.get(db, &key).is_none_or(|entry| self.is_indexed(&entry)) {
                self.catalog.scan_order.remove_key(db, &key);
            }
        }
    }
}
