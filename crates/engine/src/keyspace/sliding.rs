//! The memory of the sliding records in all databases.

use super::Keyspace;
use crate::sliding::{SlidingGroup, SlidingUsage};

impl Keyspace {
    /// The sliding records of all databases. An expired one counts until a tick removes it.
    pub fn sliding_usage(&self) -> SlidingUsage<'_> {
        let mut usage = SlidingUsage::default();
        for (_, database) in self.existing() {
            let own = database.sliding_counts().usage();
            usage.records += own.records;
            usage.bytes += own.bytes;
            usage.largest = usage.largest.max(own.largest);
        }
        usage
    }

    /// The part of [`SlidingUsage::bytes`] that belongs to `group` in one database.
    pub(crate) fn sliding_bytes_of(&self, db: u8, group: SlidingGroup<'_>) -> u64 {
        self.database(db)
            .map_or(0, |database| database.sliding_counts().bytes_of(group))
    }
}
