//! A shard's view of its keyspace.
//!
//! A shard holds *foreign* keys during a move and after a restore: it does not own their slots. The server checks the
//! keys that a command names. Commands without keys use the functions here, so that they never see a foreign key.

use crate::results::Catalog;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use idem_protocol::shard::{Change, MoveStep, Ownership, SlotSet};
use idem_protocol::slot::slot;

use super::Keyspace;

impl Keyspace {
    /// Makes an empty keyspace that of a shard. It then counts the keys of each slot, and hides foreign keys.
    pub(crate) fn make_shard(&mut self) {
        assert!(self.databases.is_empty(), "the counts begin with the first key");
        self.is_shard = true;
        self.catalog = Catalog::new(true);
    }

    pub(crate) fn is_shard(&self) -> bool {
        self.is_shard
    }

    /// Applies an Ownership record. The start of an import and a cleanup hide the items of their slots.
    pub(super) fn put_ownership(&mut self, ownership: Ownership) {
        let open = ownership
            .open
            .iter()
            .filter(|open| open.step == MoveStep::Cleaning || ownership.change == Change::Importing);
        for range in open.flat_map(|open| open.slots.ranges()) {
            self.catalog.hide(buckets_of(&range), ownership.lsn.get());
        }
        self.ownership = Some(ownership.into());
    }

    /// The newest Ownership record.
    pub fn ownership(&self) -> Option<&Arc<Ownership>> {
        self.ownership.as_ref()
    }

    /// The number of a shard's entries in `slots`, including expired ones. It is 0 on other servers.
    pub fn keys_in(&self, slots: &SlotSet) -> u64 {
        let counts = self.database(0).and_then(|database| database.slot_counts());
        let items = slots
            .ranges()
            .filter(|_| self.is_shard)
            .map(|range| self.catalog.items(buckets_of(&range)));
        counts.map_or(0, |counts| counts.sum(slots)) + items.sum::<u64>()
    }

    /// [`Keyspace::len`] without the foreign keys.
    pub fn owned_len(&self, db: u8) -> u64 {
        match self.ownership() {
            _ if !self.is_shard => self.len(db),
            Some(ownership) if db == 0 => self.keys_in(&ownership.owned),
            _ => 0,
        }
    }

    /// The number of foreign keys in all databases.
    pub fn foreign_len(&self) -> u64 {
        if self.is_shard {
            self.table_len() - self.residents() + self.items() - self.owned_len(0)
        } else {
            0
        }
    }

    #[inline]
    pub(crate) fn is_foreign(&self, key: &[u8]) -> bool {
        self.is_shard
            && self
                .ownership()
                .is_none_or(|ownership| !ownership.owned.contains(slot(key)))
    }

    /// Whether a flush would remove foreign keys that may be the only copy. Before `Received` and `Given`, a flush
    /// cancels the move instead.
    pub(crate) fn needs_foreign_keys(&self) -> bool {
        let open = self.ownership().and_then(|ownership| ownership.open.as_ref());
        let dispensable = match open.map(|open| (open.step, &open.slots)) {
            Some((MoveStep::Given | MoveStep::Received, _)) => return true,
            Some((MoveStep::Importing | MoveStep::Cleaning, slots)) => self.keys_in(slots),
            Some((MoveStep::Moving, _)) | None => 0,
        };
        self.foreign_len() > dispensable
    }

    /// The number of FlushDb and FlushAll records that were applied.
    pub fn flushes(&self) -> u64 {
        self.flushes
    }
}

fn buckets_of(slots: &RangeInclusive<u16>) -> Range<usize> {
    usize::from(*slots.start())..usize::from(*slots.end()) + 1
}
