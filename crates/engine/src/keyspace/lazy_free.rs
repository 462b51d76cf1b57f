//! Frees flushed databases and removed large hashes incrementally.
//!
//! Freeing ten million entries at once would block all clients, so a flush only queues the database. Each later record
//! frees a small part of the queue, and [`super::Keyspace::maintain`] frees the rest.

use hashbrown::hash_table;

use super::arena::Arena;
use super::hash_value::{Field, HashValue};
use super::slab::Slab;
use super::slot::Slot;
use super::table::Table;
use super::wheel::Wheel;

/// The budget that each applied record spends on freeing.
pub(super) const FREED_PER_RECORD: usize = 16;
/// The budget cost of one page or partition. Freeing 256 KiB takes a few microseconds.
const COST_PER_PAGE: usize = 16;

#[derive(Debug, Default)]
pub(super) struct LazyFree {
    databases: Vec<FlushedDatabase>,
    fields: FieldQueue,
    /// The total size of everything queued. Resets to 0 only when the queue is empty.
    bytes: u64,
}

/// Fields of large hashes.
#[derive(Debug, Default)]
struct FieldQueue {
    tables: Vec<Table<Field>>,
    current: Option<hash_table::IntoIter<Field>>,
}

impl FieldQueue {
    fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.current.is_none()
    }

    fn next(&mut self) -> Option<Field> {
        loop {
            if let Some(current) = &mut self.current {
                if let Some(value) = current.next() {
                    return Some(value);
                }
                self.current = None;
            }
            self.current = self.tables.last_mut()?.pop_partition();
            if self.current.is_none() {
                self.tables.pop();
            }
        }
    }
}

impl LazyFree {
    pub(super) fn is_empty(&self) -> bool {
        self.databases.is_empty() && self.fields.is_empty()
    }

    /// An upper bound of the bytes still to be freed.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn push_database(&mut self, database: FlushedDatabase) {
        self.bytes += database.held_bytes;
        self.databases.push(database);
    }

    /// Drops a small hash immediately and queues a large one.
    pub(super) fn discard(&mut self, value: Option<HashValue>) {
        if let Some(value) = value
            && value.is_large()
        {
            self.bytes += u64::try_from(value.heap_bytes()).expect("usize fits 64 bits");
            self.fields.tables.extend(value.into_large());
        }
    }

    /// Frees queued memory. A field or hash costs 1 of the `budget`, a page [`COST_PER_PAGE`].
    pub(super) fn free(&mut self, mut budget: usize) {
        if self.is_empty() {
            return;
        }
        while budget > 0 {
            if let Some(flushed) = self.databases.last_mut() {
                if flushed.free(&mut budget, &mut self.fields) {
                    self.databases.pop();
                }
            } else if self.fields.next().is_some() {
                budget -= 1;
            } else {
                break;
            }
        }
        if self.is_empty() {
            self.bytes = 0;
        }
    }
}

/// The parts of a flushed database, queued for lazy freeing.
#[derive(Debug)]
pub(super) struct FlushedDatabase {
    pub(super) held_bytes: u64,
    pub(super) table: Table<Slot>,
    pub(super) arena: Arena,
    pub(super) hashes: Slab<HashValue>,
    pub(super) wheel: Wheel,
}

impl FlushedDatabase {
    /// Frees memory within the budget and returns true when done. Large hashes move to `fields`.
    fn free(&mut self, budget: &mut usize, fields: &mut FieldQueue) -> bool {
        while *budget > 0 {
            let pages = &mut 1;
            if let Some(value) = self.hashes.pop() {
                fields.tables.extend(value.into_large());
                *budget -= 1;
            } else if !self.arena.discard(pages) || self.table.pop_partition().is_some() {
                *budget = budget.saturating_sub(COST_PER_PAGE);
            } else if self.wheel.discard(budget) {
                return true;
            }
        }
        false
    }
}
