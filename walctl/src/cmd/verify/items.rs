//! Remembers the items that the table lacks, so that `--deep` finds a second BEGIN of an old key.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use idem_protocol::Deadline;
use idem_protocol::results::Place;

use crate::output::note;
use crate::state::State;

/// The map then has about 35 MB.
const ITEMS_MAX: usize = 900_000;

/// The newest item of each key, by a hash of the key. Too many items make it a random sample.
#[derive(Default)]
pub(super) struct KnownItems {
    items: HashMap<u64, (Place, Deadline)>,
    hasher: RandomState,
    /// The hashes of the sample end with this many zero bits.
    zeros: u32,
}

impl KnownItems {
    pub(super) fn add(&mut self, state: &State, db: u8, key: &[u8], item: (Place, Deadline)) {
        let hash = self.hasher.hash_one((db, key));
        self.items
            .extend((hash.trailing_zeros() >= self.zeros).then_some((hash, item)));
        if self.items.len() >= ITEMS_MAX {
            self.items
                .retain(|_, (_, deadline)| !deadline.has_expired(state.time));
            if self.items.len() > ITEMS_MAX / 4 * 3 {
                self.zeros += 1;
                self.items.retain(|hash, _| hash.trailing_zeros() >= self.zeros);
                note!(
                    "to bound its memory, --deep now follows 1 in {} of the older completed records",
                    1_u64 << self.zeros
                );
            }
        }
    }

    /// Whether the key is known to have a visible, live item.
    pub(super) fn has(&self, state: &State, db: u8, key: &[u8]) -> bool {
        let recent = state
            .get(db, key)
            .and_then(|entry| Some((entry.item()?, entry.deadline())));
        let item = recent.or_else(|| self.items.get(&self.hasher.hash_one((db, key))).copied());
        item.is_some_and(|(place, deadline)| state.shows(db, key, place, deadline))
    }
}
