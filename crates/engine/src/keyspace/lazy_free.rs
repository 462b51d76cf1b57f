//! Frees flushed databases incrementally.
//!
//! Freeing ten million entries at once would block all clients, so a flush only queues the database. Each later record
//! frees a small part of the queue, and [`super::Keyspace::maintain`] frees the rest.

use super::arena::Arena;
use super::table::Table;
use super::wheel::Wheel;

/// The budget that each applied record spends on freeing.
pub(super) const FREED_PER_RECORD: usize = 16;
/// The budget cost of one page or partition. Freeing 256 KiB takes a few microseconds.
const COST_PER_PAGE: usize = 16;

#[derive(Debug, Default)]
pub(super) struct LazyFree {
    databases: Vec<FlushedDatabase>,
    /// The total size of those databases when they were queued.
    bytes: u64,
}

impl LazyFree {
    pub(super) fn is_empty(&self) -> bool {
        self.databases.is_empty()
    }

    /// An upper bound of the bytes still to be freed.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn push(&mut self, database: FlushedDatabase) {
        self.bytes += database.held_bytes;
        self.databases.push(database);
    }

    /// Frees queued memory. A page costs [`COST_PER_PAGE`] of the `budget`.
    pub(super) fn free(&mut self, mut budget: usize) {
        while let Some(flushed) = self.databases.last_mut()
            && flushed.free(&mut budget)
        {
            self.bytes -= flushed.held_bytes;
            self.databases.pop();
        }
    }
}

/// The parts of a flushed database, queued for lazy freeing.
#[derive(Debug)]
pub(super) struct FlushedDatabase {
    pub(super) held_bytes: u64,
    pub(super) table: Table,
    pub(super) arena: Arena,
    pub(super) wheel: Wheel,
}

impl FlushedDatabase {
    /// Frees memory within the budget and returns true when done.
    fn free(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 {
            if self.arena.discard_page() || self.table.discard_partition() {
                *budget = budget.saturating_sub(COST_PER_PAGE);
            } else if self.wheel.discard(budget) {
                return true;
            }
        }
        false
    }
}
