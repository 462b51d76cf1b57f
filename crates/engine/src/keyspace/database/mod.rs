//! One database. Keeps the key table, the entries and the expiry wheel consistent with each other.

mod maintenance;

pub(super) use self::maintenance::ExpiryContext;

use super::arena::Handle;
use super::entry::{Content, Entries, EntryRef};
use super::lazy_free::FlushedDatabase;
use super::prefix_counts::{Counts, CountsByPrefix};
use super::sliding_counts::SlidingCounts;
use super::slot::{Slot, upper};
use super::slot_counts::SlotCounts;
use super::table::{Ordered, Table};
use super::wheel::{Location, Wheel};
use crate::prefixes::KeyPrefixes;

#[derive(Debug, Default)]
pub(super) struct Database {
    table: Table,
    entries: Entries,
    wheel: Wheel,
    idem_counts: IdemCounts,
    prefix_counts: CountsByPrefix,
    slot_counts: Option<SlotCounts>,
}

/// The entries that are IDEM records, and the pending, released and sliding ones among them.
#[derive(Debug, Default)]
struct IdemCounts {
    all: u64,
    pending: u64,
    released: u64,
    sliding: SlidingCounts,
}

impl IdemCounts {
    #[inline]
    fn add(&mut self, entry: EntryRef<'_>) {
        self.all += u64::from(entry.is_idem());
        self.pending += u64::from(entry.is_pending());
        self.released += u64::from(entry.is_released());
        self.sliding.add(entry);
    }

    #[inline]
    fn remove(&mut self, entry: EntryRef<'_>) {
        self.all -= u64::from(entry.is_idem());
        self.pending -= u64::from(entry.is_pending());
        self.released -= u64::from(entry.is_released());
        self.sliding.remove(entry);
    }
}

impl Database {
    pub(super) fn new(counts_slots: bool, prefixes: &KeyPrefixes) -> Database {
        Database {
            prefix_counts: CountsByPrefix::new(prefixes),
            slot_counts: counts_slots.then(SlotCounts::new),
            ..Database::default()
        }
    }

    pub(super) fn slot_counts(&self) -> Option<&SlotCounts> {
        self.slot_counts.as_ref()
    }

    pub(super) fn len(&self) -> u64 {
        count(self.table.len())
    }

    pub(super) fn idem_records(&self) -> u64 {
        self.idem_counts.all
    }

    pub(super) fn idem_pending_records(&self) -> u64 {
        self.idem_counts.pending
    }

    pub(super) fn counts_of_prefix(&self, prefix: usize) -> &Counts {
        self.prefix_counts.get(prefix)
    }

    pub(super) fn idem_released_records(&self) -> u64 {
        self.idem_counts.released
    }

    pub(super) fn sliding_counts(&self) -> &SlidingCounts {
        &self.idem_counts.sliding
    }

    pub(super) fn wheel(&self) -> &Wheel {
        &self.wheel
    }

    pub(super) fn entries(&self) -> &Entries {
        &self.entries
    }

    /// Bytes used by the entries, the table and the wheel.
    pub(super) fn used_bytes(&self) -> u64 {
        count(self.entries.used_bytes() + self.index_bytes())
    }

    /// Bytes allocated, including free cells.
    pub(super) fn held_bytes(&self) -> u64 {
        count(self.entries.held_bytes() + self.index_bytes())
    }

    fn index_bytes(&self) -> usize {
        self.table.memory_bytes() + self.wheel.memory_bytes() + self.idem_counts.sliding.memory_bytes()
    }

    pub(super) fn find(&self, hash: u64, key: &[u8]) -> Option<EntryRef<'_>> {
        self.locate(hash, key).map(|handle| self.entries.get(handle))
    }

    /// Reads the table's part of a lookup, to bring it into the cache.
    #[inline]
    pub(super) fn prefetch(&self, hash: u64) {
        std::hint::black_box(self.table.find(hash, |slot| slot.hash == upper(hash)));
    }

    pub(super) fn entry(&self, slot: Slot) -> EntryRef<'_> {
        self.entries.get(slot.handle)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.table.iter().map(|slot| self.entry(*slot))
    }

    pub(super) fn sample<'d>(&'d self, at: u64, visit: &mut dyn FnMut(EntryRef<'d>) -> bool) {
        self.table.sample(at, &mut |slot| visit(self.entry(*slot)));
    }

    pub(super) fn ordered(&self, from: u64) -> Ordered<'_> {
        self.table.ordered(from)
    }

    pub(super) fn ordered_where(&self, from: u64, wanted: impl Fn(EntryRef<'_>) -> bool) -> Ordered<'_> {
        self.table.ordered_where(from, |slot| wanted(self.entry(*slot)))
    }

    pub(super) fn into_flushed(self) -> FlushedDatabase {
        FlushedDatabase {
            held_bytes: self.held_bytes(),
            table: self.table,
            arena: self.entries.into_arena(),
            wheel: self.wheel,
        }
    }

    /// Stores an entry. `time` is the record's time.
    ///
    /// `on_expired` gets the replaced entry if that was a pending record, past its deadline.
    pub(super) fn put(
        &mut self,
        hash: u64,
        key: &[u8],
        deadline: u64,
        content: Content<'_>,
        time: u64,
        on_expired: impl FnOnce(EntryRef<'_>),
    ) {
        let handle = self.entries.add(key, deadline, content);
        let new = self.entries.get(handle);
        self.idem_counts.add(new);
        let mut prefix_counts = self.prefix_counts.of_key(key);
        if let Some(counts) = &mut prefix_counts {
            counts.add(new);
        }
        if let Some(counts) = &mut self.slot_counts {
            counts.add(new);
        }
        let entries = &self.entries;
        let Some(slot) = self.table.find_mut(hash, holds_key(entries, hash, key)) else {
            self.table.insert(Slot::new(hash, handle));
            self.link(handle, deadline, time);
            return;
        };
        let old_handle = std::mem::replace(&mut slot.handle, handle);
        let old = entries.get(old_handle);
        let (old_deadline, old_location) = (old.deadline_ms(), old.location());
        self.idem_counts.remove(old);
        if let Some(counts) = prefix_counts {
            counts.remove(old);
        }
        if let Some(counts) = &mut self.slot_counts {
            counts.remove(old);
        }
        // The common case is a completion, which keeps its deadline and therefore its location in the wheel.
        if old_deadline == deadline {
            if deadline != 0 {
                self.wheel.replace(deadline, old_location, handle);
                self.entries.set_location(handle, old_location);
            }
        } else {
            if (1..=time).contains(&old_deadline) && old.is_pending() {
                on_expired(old);
            }
            self.unlink(old_deadline, old_location);
            self.link(handle, deadline, time);
        }
        self.entries.remove(old_handle);
    }

    /// Removes the oldest item, whose key has `hash`.
    pub(super) fn remove_oldest_item(&mut self, hash: u64) {
        let oldest = self.entries.residents().oldest();
        let slot = self.table.remove(hash, |slot| Some(slot.handle) == oldest);
        self.release(slot.expect("each item is in the table").handle);
    }

    /// Removes an entry, if it exists.
    pub(super) fn remove(&mut self, hash: u64, key: &[u8]) {
        if let Some(slot) = self.table.remove(hash, holds_key(&self.entries, hash, key)) {
            self.release(slot.handle);
        }
    }

    /// Changes the deadline of an existing entry (0 = none).
    pub(super) fn set_deadline(&mut self, hash: u64, key: &[u8], deadline: u64, time: u64) {
        let Some(handle) = self.locate(hash, key) else {
            return;
        };
        let entry = self.entries.get(handle);
        let (old_deadline, old_location) = (entry.deadline_ms(), entry.location());
        if old_deadline == deadline {
            return;
        }
        self.unlink(old_deadline, old_location);
        self.entries.set_deadline(handle, deadline);
        self.link(handle, deadline, time);
    }

    fn locate(&self, hash: u64, key: &[u8]) -> Option<Handle> {
        let slot = self.table.find(hash, holds_key(&self.entries, hash, key))?;
        Some(slot.handle)
    }

    /// Frees an entry that has left the table.
    fn release(&mut self, handle: Handle) {
        let entry = self.entries.get(handle);
        let (deadline, location) = (entry.deadline_ms(), entry.location());
        self.idem_counts.remove(entry);
        if let Some(counts) = self.prefix_counts.of_key(entry.key()) {
            counts.remove(entry);
        }
        if let Some(counts) = &mut self.slot_counts {
            counts.remove(entry);
        }
        self.unlink(deadline, location);
        self.entries.remove(handle);
    }

    fn link(&mut self, handle: Handle, deadline: u64, time: u64) {
        if deadline != 0 {
            let location = self.wheel.insert(handle, deadline, time);
            self.entries.set_location(handle, location);
        }
    }

    /// Takes an entry out of the wheel, and stores the new location of the entry that fills its gap.
    fn unlink(&mut self, deadline: u64, location: Location) {
        if deadline != 0
            && let Some(moved) = self.wheel.remove(deadline, location)
        {
            self.entries.set_location(moved, location);
        }
    }

    /// Asserts that the wheel's handles correspond one to one to the entries with a deadline.
    #[cfg(test)]
    pub(super) fn check(&self) {
        use std::collections::HashSet;

        self.table.check();
        let handles: HashSet<Handle> = self.table.iter().map(|slot| slot.handle).collect();
        assert_eq!(handles.len(), self.table.len());
        let locations = self.wheel.walk();
        for (slot, index, handle) in &locations {
            assert!(handles.contains(handle), "{slot:?} {index} is stale");
            let entry = self.entries.get(*handle);
            assert!(
                slot.holds(*index, entry.deadline_ms(), entry.location()),
                "{slot:?} {index} does not match the entry's location"
            );
        }
        let with_deadline = self.iter().filter(|entry| entry.deadline_ms() != 0).count();
        assert_eq!(locations.len(), with_deadline);
        assert_eq!(self.wheel.len(), count(with_deadline));
        let sum: u128 = self.iter().map(|entry| u128::from(entry.deadline_ms())).sum();
        assert_eq!(
            u128::from(self.wheel.deadline_ms_avg()),
            sum / u128::from(self.wheel.len().max(1))
        );
        self.entries.check(&handles);
        assert_eq!(
            self.idem_counts.all,
            count(self.iter().filter(EntryRef::is_idem).count())
        );
    }

    #[cfg(test)]
    pub(super) fn table(&self) -> &Table {
        &self.table
    }
}

/// A predicate that matches the slot of `key`. It reads the entry only if the hashes match.
fn holds_key<'a>(entries: &'a Entries, hash: u64, key: &'a [u8]) -> impl Fn(&Slot) -> bool + 'a {
    move |slot| slot.hash == upper(hash) && entries.get(slot.handle).key() == key
}

fn count(n: usize) -> u64 {
    u64::try_from(n).expect("usize fits 64 bits")
}
