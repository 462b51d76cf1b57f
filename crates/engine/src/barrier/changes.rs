//! Tracks the lsn of the last change of each key above the stable position.
//!
//! Keys are identified by a 64-bit hash of database and key. A collision only makes a reader wait longer, which is
//! safe.
//!
//! Memory is bounded by [`TRACKED_CHANGES_MAX`]. Beyond that limit, changes are not tracked by key, and every read
//! waits for the last untracked change.

use std::collections::VecDeque;

use hashbrown::HashTable;
use idem_protocol::Lsn;

/// The maximum number of changes tracked by key, at about 40 bytes each.
pub const TRACKED_CHANGES_MAX: usize = 1_000_000;

/// The memory of one change in the queue and the table, including table overhead.
const CHANGE_BYTES: usize = 40;

/// The table is partitioned because rehashing a million entries at once would block for milliseconds.
const PARTITIONS: usize = 64;

/// The changes above the stable position, by key.
#[derive(Debug)]
pub struct RecentChanges {
    partitions: Box<[HashTable<Change>; PARTITIONS]>,
    /// In lsn order. Dropping an entry leaves the table unchanged if the key has a later change.
    queue: VecDeque<Change>,
    /// Last change of a whole database. Grown to the highest database that was flushed.
    databases: Vec<Lsn>,
    all: Lsn,
    /// The last change that exceeded the tracking limit.
    untracked: Lsn,
    /// The stable position, initially the end of the EpochStart record. Every read depends on at least this lsn.
    floor: Lsn,
    tracked_max: usize,
}

#[derive(Clone, Copy, Debug)]
struct Change {
    slot: u64,
    end: Lsn,
}

/// Combines database and key hash. The multiplier is odd, so one key never collides with itself in another database.
fn slot_of(db: u8, hash: u64) -> u64 {
    hash.wrapping_add(u64::from(db).wrapping_mul(0x9E37_79B9_7F4A_7C15))
}

/// Uses bits that hashbrown does not use for buckets or tags in tables of this size.
fn partition_of(slot: u64) -> usize {
    usize::try_from((slot >> 48) % 64).expect("below 64")
}

impl RecentChanges {
    /// Creates an empty set with the stable position `floor`.
    pub fn new(floor: Lsn) -> Self {
        RecentChanges::with_limit(floor, TRACKED_CHANGES_MAX)
    }

    fn with_limit(floor: Lsn, tracked_max: usize) -> Self {
        RecentChanges {
            partitions: Box::new(std::array::from_fn(|_| HashTable::new())),
            queue: VecDeque::new(),
            databases: Vec::new(),
            all: Lsn::ZERO,
            untracked: Lsn::ZERO,
            floor,
            tracked_max,
        }
    }

    /// A record that ends at `end` changed a key.
    pub fn note_key(&mut self, db: u8, hash: u64, end: Lsn) {
        assert!(end >= self.floor, "a change below the stable position");
        if self.queue.len() >= self.tracked_max {
            self.untracked = end;
            return;
        }
        let change = Change {
            slot: slot_of(db, hash),
            end,
        };
        self.queue.push_back(change);
        let partition = &mut self.partitions[partition_of(change.slot)];
        match partition.find_mut(change.slot, |tracked| tracked.slot == change.slot) {
            Some(tracked) => tracked.end = end,
            None => {
                partition.insert_unique(change.slot, change, |tracked| tracked.slot);
            }
        }
    }

    /// A record that ends at `end` changed a whole database.
    pub fn note_database(&mut self, db: u8, end: Lsn) {
        let index = usize::from(db);
        if self.databases.len() <= index {
            self.databases.resize(index + 1, Lsn::ZERO);
        }
        self.databases[index] = end;
    }

    /// A record that ends at `end` changed every database.
    pub fn note_all(&mut self, end: Lsn) {
        self.all = end;
    }

    /// The lsn that a read of the key depends on.
    pub fn of_key(&self, db: u8, hash: u64) -> Lsn {
        let whole = self.databases.get(usize::from(db)).copied().unwrap_or(Lsn::ZERO);
        let shared = self.floor.max(self.all).max(whole).max(self.untracked);
        if self.queue.is_empty() {
            return shared;
        }
        let slot = slot_of(db, hash);
        let own = self.partitions[partition_of(slot)].find(slot, |tracked| tracked.slot == slot);
        own.map_or(shared, |tracked| tracked.end.max(shared))
    }

    /// Advances the stable position and drops the changes at or below it.
    pub fn advance(&mut self, position: Lsn) {
        assert!(position >= self.floor, "the stable position moved backwards");
        self.floor = position;
        while let Some(oldest) = self
            .queue
            .front()
            .copied()
            .filter(|oldest| oldest.end <= position)
        {
            self.queue.pop_front();
            let partition = &mut self.partitions[partition_of(oldest.slot)];
            // Keep the table entry if it belongs to a later change of the same key.
            if let Ok(tracked) = partition.find_entry(oldest.slot, |tracked| {
                tracked.slot == oldest.slot && tracked.end == oldest.end
            }) {
                tracked.remove();
            }
        }
        if self.queue.is_empty() && self.queue.capacity() > 4096 {
            // A disk stall can queue up to a million changes. Release that memory.
            self.queue.shrink_to(1024);
            self.partitions
                .iter_mut()
                .for_each(|partition| partition.shrink_to(0, |tracked| tracked.slot));
        }
    }

    /// The number of tracked changes.
    pub fn tracked(&self) -> usize {
        self.queue.len()
    }

    /// Estimates memory from the number of changes. The tables actually shrink only when they are empty.
    pub fn memory_bytes(&self) -> usize {
        self.tracked() * CHANGE_BYTES
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum KeyAction {
        Key(u8, u64),
        Database(u8),
        All,
        Advance(u64),
    }

    fn steps() -> impl Strategy<Value = Vec<KeyAction>> {
        let step = prop_oneof![
            12 => (0..3_u8, 0..6_u64).prop_map(|(db, key)| KeyAction::Key(db, key << 45)),
            1 => (0..3_u8).prop_map(KeyAction::Database),
            1 => Just(KeyAction::All),
            4 => (0..1000_u64).prop_map(KeyAction::Advance),
        ];
        proptest::collection::vec(step, 0..120)
    }

    proptest! {
        /// Compares with a list of all changes. The result is never too low, never above the log's end, and exact below
        /// the limit.
        #[test]
        fn a_read_depends_on_every_unstable_change_of_its_key(steps in steps(), limit in prop_oneof![Just(5_usize), Just(1000)]) {
            let mut changes = RecentChanges::with_limit(Lsn::ZERO, limit);
            let mut truth: Vec<(KeyAction, Lsn)> = Vec::new();
            let mut appended = 0_u64;
            let mut stable = 0_u64;
            for step in steps {
                if let KeyAction::Advance(share) = step {
                    stable += (appended - stable) * share / 1000;
                    changes.advance(Lsn::new(stable));
                } else {
                    appended += 10;
                    let end = Lsn::new(appended);
                    match step {
                        KeyAction::Key(db, key) => changes.note_key(db, key, end),
                        KeyAction::Database(db) => changes.note_database(db, end),
                        _ => changes.note_all(end),
                    }
                    truth.push((step, end));
                }
                for (db, key) in (0..3_u8).flat_map(|db| (0..6_u64).map(move |key| (db, key << 45))) {
                    let last = truth.iter().rev().find(|(step, _)| match step {
                        KeyAction::Key(of_db, of_key) => (*of_db, *of_key) == (db, key),
                        KeyAction::Database(of_db) => *of_db == db,
                        _ => true,
                    });
                    let exact = last.map_or(Lsn::ZERO, |(_, end)| *end).max(Lsn::new(stable));
                    let actual = changes.of_key(db, key);
                    prop_assert!(actual >= exact && actual <= Lsn::new(appended));
                    if limit == 1000 {
                        prop_assert_eq!(actual, exact);
                    }
                }
                prop_assert!(changes.tracked() <= limit);
            }
            changes.advance(Lsn::new(appended));
            prop_assert_eq!(changes.tracked(), 0);
            prop_assert!(changes.partitions.iter().all(HashTable::is_empty));
        }
    }

    #[test]
    fn above_the_limit_every_read_waits_for_the_last_change() {
        let mut changes = RecentChanges::with_limit(Lsn::new(7), 2);
        changes.note_key(0, 1, Lsn::new(10));
        changes.note_key(0, 2, Lsn::new(20));
        assert_eq!(changes.of_key(0, 9), Lsn::new(7));
        changes.note_key(0, 3, Lsn::new(30));
        assert_eq!(changes.of_key(0, 9), Lsn::new(30));
        assert_eq!(changes.of_key(5, 1), Lsn::new(30));
        changes.advance(Lsn::new(20));
        assert_eq!(
            changes.of_key(0, 1),
            Lsn::new(30),
            "the untracked change could affect this key"
        );
        changes.advance(Lsn::new(30));
        assert_eq!(changes.of_key(0, 1), Lsn::new(30));
        changes.note_key(0, 1, Lsn::new(40));
        assert_eq!(changes.of_key(0, 2), Lsn::new(30), "tracking by key has resumed");
    }

    #[test]
    fn a_backlog_spreads_over_all_partitions_and_then_releases_its_memory() {
        let mut changes = RecentChanges::new(Lsn::ZERO);
        for number in 1..=5000 {
            changes.note_key(0, number << 48, Lsn::new(number));
        }
        assert!(!changes.partitions.iter().any(HashTable::is_empty));
        changes.advance(Lsn::new(5000));
        assert!(changes.queue.capacity() < 5000);
        assert!(
            changes
                .partitions
                .iter()
                .all(|partition| partition.capacity() == 0)
        );
    }
}
