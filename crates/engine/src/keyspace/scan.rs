//! Iteration in hash order, for SCAN and snapshots.
//!
//! A position is the hash at which the next call resumes. Splits and removals do not change the hash order. An entry
//! that exists during the whole scan is therefore visited exactly once, and every number is a valid position.
//!
//! A client's cursor is the upper 32 bits of the position ([`cursor_of`]); the lower bits are always zero. JavaScript
//! clients would round a cursor above 2^53 and silently skip entries.

use super::entry::EntryRef;
use super::table::Ordered;
use super::{Keyspace, PREFETCH_KEYS};

/// One call may visit this many partitions even when `count` is small, to skip those that a mass deletion emptied.
const PARTITIONS_MIN: usize = 16;

/// Converts a position to a client's cursor, which is below 2^32.
pub(crate) fn cursor_of(position: u64) -> u64 {
    position >> 32
}

/// Converts a client's cursor to a position. Returns `None` if the cursor is past the end.
pub(crate) fn position_of(cursor: u64) -> Option<u64> {
    (cursor >> 32 == 0).then_some(cursor << 32)
}

impl Keyspace {
    /// Visits about `count` entries from `cursor` (0 is the beginning). Returns the next cursor, or 0 when done.
    ///
    /// Expired entries are included. A call can visit fewer than `count` entries before the end, or more if hashes
    /// collide. Each call sorts at least one partition, which takes tens of microseconds.
    pub fn scan<'k>(&'k self, db: u8, cursor: u64, count: usize, visit: &mut dyn FnMut(EntryRef<'k>)) -> u64 {
        let mut left = count.max(1);
        let Some(mut position) = position_of(cursor) else {
            return 0;
        };
        for _ in 0..left.max(PARTITIONS_MIN) {
            let next = self.walk(db, position, &mut |entry| {
                visit(entry);
                left = left.saturating_sub(1);
                left > 0
            });
            match next {
                Some(next) => position = next,
                None => return 0,
            }
            if left == 0 {
                break;
            }
        }
        cursor_of(position)
    }

    /// Visits entries from the random position `at`, until `visit` returns false or has seen every entry.
    ///
    /// Expired entries are included. The distribution is roughly uniform. The overhead is about a microsecond.
    pub fn sample<'k>(&'k self, db: u8, at: u64, visit: &mut dyn FnMut(EntryRef<'k>) -> bool) {
        if let Some(database) = self.database(db) {
            database.sample(at, visit);
        }
    }

    /// Visits one partition in hash order from `from`, until it ends or `visit` returns false. Entries with equal
    /// hashes are always visited together. Returns the next position, or `None` at the end of the database.
    pub(crate) fn walk<'k>(
        &'k self,
        db: u8,
        from: u64,
        visit: &mut dyn FnMut(EntryRef<'k>) -> bool,
    ) -> Option<u64> {
        self.visit_ordered(db, &self.database(db)?.ordered(from), visit)
    }

    /// Like [`Keyspace::walk`], without the items. They are most of a table, and are not sorted then.
    pub(crate) fn walk_others<'k>(
        &'k self,
        db: u8,
        from: u64,
        visit: &mut dyn FnMut(EntryRef<'k>) -> bool,
    ) -> Option<u64> {
        let database = self.database(db)?;
        if database.entries().residents().count() == 0 {
            return self.walk(db, from, visit);
        }
        self.visit_ordered(db, &database.ordered_where(from, |entry| !entry.is_item()), visit)
    }

    fn visit_ordered<'k>(
        &'k self,
        db: u8,
        ordered: &Ordered<'k>,
        visit: &mut dyn FnMut(EntryRef<'k>) -> bool,
    ) -> Option<u64> {
        let database = self.database(db)?;
        let mut enough = false;
        let mut ahead = ordered.entries.chunks(PREFETCH_KEYS);
        for (number, same_hash) in ordered.entries.chunk_by(|a, b| a.hash() == b.hash()).enumerate() {
            if enough {
                return Some(same_hash[0].hash());
            }
            // The cells lie all over the memory. Reading them back to back overlaps the waits.
            if number.is_multiple_of(PREFETCH_KEYS) {
                for slot in ahead.next().unwrap_or_default() {
                    std::hint::black_box(database.entry(**slot).key().last().copied());
                }
            }
            for slot in same_hash {
                let entry = database.entry(**slot);
                if !self.is_hidden(db, &entry) {
                    enough |= !visit(entry);
                }
            }
        }
        ordered.next
    }
}
