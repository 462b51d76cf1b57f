//! Budgeted background work of a database: removing expired entries, cascading the wheel, and defragmenting.

use super::Database;
use crate::keyspace::arena::Handle;
use crate::keyspace::entry::DefragStep;
use crate::keyspace::expired::ExpiryWatch;
use crate::keyspace::hasher::KeyHasher;
use crate::keyspace::wheel::{SlotId, Wheel, WheelWork};

const INDEX_IS_EXACT: &str = "each handle in a wheel belongs to one entry, which is in the table";

/// Defragmentation ignores this much free memory.
const SPARSE_BYTES_MIN: usize = 1 << 20;

/// The work done by one call.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::keyspace) struct Work {
    /// Entries visited, at most the budget.
    pub(in crate::keyspace) visited: usize,
    /// Entries freed.
    pub(in crate::keyspace) freed: usize,
    /// The budget ran out before the work was done.
    pub(in crate::keyspace) more: bool,
}

/// The parts of the keyspace that the removal of a database's expired entries needs.
pub(in crate::keyspace) struct ExpiryContext<'a> {
    pub(in crate::keyspace) db: u8,
    pub(in crate::keyspace) hasher: &'a KeyHasher,
    pub(in crate::keyspace) watch: &'a mut ExpiryWatch,
}

impl Database {
    /// See [`crate::keyspace::Keyspace::remove_expired`].
    pub(in crate::keyspace) fn remove_expired(
        &mut self,
        up_to: u64,
        budget: usize,
        context: &mut ExpiryContext<'_>,
    ) -> Work {
        let mut work = Work::default();
        if self.wheel.past_due(up_to) {
            self.remove_expired_past(up_to, budget, context, &mut work);
        }
        let limit = Wheel::limit(up_to);
        while work.visited < budget {
            match self.wheel.step(limit) {
                WheelWork::Done => break,
                WheelWork::Cascade(slot) => self.cascade(slot, budget, &mut work),
                WheelWork::Free(slot) => {
                    while work.visited < budget
                        && let Some(handle) = self.wheel.last(slot)
                    {
                        self.free(handle, context);
                        work.visited += 1;
                        work.freed += 1;
                    }
                }
            }
        }
        work.more = self.wheel.due(up_to);
        work
    }

    /// Advances the wheel over empty slots towards `now`, then cascades the slots just ahead of its position.
    ///
    /// The position stops at the first expired slot. While removal is blocked, later slots therefore do not cascade.
    pub(in crate::keyspace) fn maintain(&mut self, now: u64, budget: usize) -> Work {
        let mut work = Work::default();
        while work.visited < budget {
            match self.wheel.step(Wheel::limit(now)) {
                WheelWork::Cascade(slot) => self.cascade(slot, budget, &mut work),
                WheelWork::Done | WheelWork::Free(_) => break,
            }
        }
        while work.visited < budget {
            let Some(slot) = self.wheel.ahead() else {
                return work;
            };
            self.cascade(slot, budget, &mut work);
        }
        work.more = true;
        work
    }

    /// Defragments while more than a ninth of the allocated memory is free. More would not fit beside a full
    /// keyspace, which can have three quarters of a cgroup's limit.
    pub(in crate::keyspace) fn compact(&mut self, budget: usize, hasher: &KeyHasher) -> Work {
        let mut work = Work::default();
        while self.is_sparse() {
            if work.visited >= budget {
                work.more = true;
                break;
            }
            work.visited += 1;
            match self.entries.defrag_step() {
                None => break,
                Some(DefragStep::Nothing) => {}
                Some(DefragStep::Entry { from, to }) => self.update_handle(from, to, hasher),
            }
        }
        work
    }

    fn is_sparse(&self) -> bool {
        let (held, used) = (self.entries.held_bytes(), self.entries.used_bytes());
        held - used > used / 8 + SPARSE_BYTES_MIN
    }

    /// Points the table and the wheel to a moved entry.
    fn update_handle(&mut self, from: Handle, to: Handle, hasher: &KeyHasher) {
        let entry = self.entries.get(to);
        let (deadline, location) = (entry.deadline_ms(), entry.location());
        let hash = hasher.hash(entry.key());
        let slot = self.table.find_mut(hash, |slot| slot.handle == from);
        slot.expect(INDEX_IS_EXACT).handle = to;
        if deadline != 0 {
            self.wheel.replace(deadline, location, to);
        }
    }

    /// Entries that had already expired when they were inserted are scanned linearly. The list is unordered and usually
    /// short.
    fn remove_expired_past(
        &mut self,
        up_to: u64,
        budget: usize,
        context: &mut ExpiryContext<'_>,
        work: &mut Work,
    ) {
        while work.visited < budget
            && let Some(handle) = self.wheel.past_next()
        {
            work.visited += 1;
            let deadline = self.entries.get(handle).deadline_ms();
            if deadline <= up_to {
                self.free(handle, context);
                work.freed += 1;
            }
            if !self.wheel.past_seen((deadline > up_to).then_some(deadline)) {
                return;
            }
        }
    }

    fn free(&mut self, handle: Handle, context: &mut ExpiryContext<'_>) {
        let entry = self.entries.get(handle);
        if entry.is_pending() {
            context.watch.note(context.db, entry);
        }
        let hash = context.hasher.hash(entry.key());
        self.table
            .remove(hash, |slot| slot.handle == handle)
            .expect(INDEX_IS_EXACT);
        self.release(handle);
    }

    /// Moves the entries of an open slot to finer slots.
    fn cascade(&mut self, slot: SlotId, budget: usize, work: &mut Work) {
        while work.visited < budget
            && let Some(handle) = self.wheel.last(slot)
        {
            work.visited += 1;
            let entry = self.entries.get(handle);
            let (deadline, location) = (entry.deadline_ms(), entry.location());
            // Removing the only entry empties the wheel. Pass the current position, so that the wheel restarts there.
            let time = self.wheel.position_ms();
            let moved = self.wheel.remove(deadline, location);
            assert!(moved.is_none(), "removing the last handle moves no other");
            self.link(handle, deadline, time);
        }
    }
}
