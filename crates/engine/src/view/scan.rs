//! One step of SCAN, or all of KEYS: first the table in hash order, and then the catalog's scan order.

use idem_protocol::results::{Bucket, Read, Select};

use super::View;
use super::found::{Found, OVER_BUDGET, UNREADABLE};

/// A cursor from here on is a number of the scan order. It stays far below 2^53, which JavaScript would round.
const FILES_CURSOR: u64 = 1 << 32;

/// One step of SCAN skips at most this many files. On a shard, each costs a visit of all its slots.
const SKIPPED_FILES_MAX: usize = 64;

impl<'k> View<'k> {
    /// Visits about `count` live keys. It may skip keys that do not match `pattern`. Returns the next cursor, or 0 at the end.
    pub(crate) fn scan(
        &mut self,
        db: u8,
        cursor: u64,
        count: usize,
        pattern: Option<&[u8]>,
        visit: &mut dyn FnMut(&'k [u8], Found<'k>),
    ) -> u64 {
        self.depend_on_everything();
        let keyspace = self.state.keyspace;
        let loads = &self.state.session.loads;
        let catalog = keyspace.catalog();
        let order = &keyspace.catalog().scan_order;
        let mut offer = |view: &mut Self, key, found: Found<'k>| {
            if !keyspace.is_foreign(key) && !view.is_expired(found.deadline) {
                visit(key, found);
            }
        };
        let next = keyspace.scan(db, cursor, count, &mut |entry| {
            if !keyspace.is_indexed(&entry) && !order.has_key(db, entry.key()) {
                offer(self, entry.key(), entry.into());
            }
        });
        // The writes of a transaction can change where the table's step ends, and EXEC cannot wait for a read then.
        if next != 0 && self.state.session.transaction.is_none() {
            return next;
        }
        let from = cursor.saturating_sub(FILES_CURSOR);
        let (reads, mut end) = self.plan_blocks(db, from, count, &Select::Keys(db, pattern.map(Box::from)));
        self.wanted.extend(
            reads
                .iter()
                .map(|(_, read)| read)
                .filter(|read| loads.get(read).is_none())
                .cloned(),
        );
        if next != 0 {
            return next;
        }
        for (seen, (number, key_db, key)) in order.keys(from).enumerate() {
            if number >= end || seen == count {
                end = end.min(number);
                break;
            }
            if let Some(entry) = keyspace
                .get(db, key)
                .filter(|entry| key_db == db && !keyspace.is_indexed(entry))
            {
                offer(self, key, entry.into());
            }
        }
        for answer in reads
            .iter()
            .filter(|(number, _)| *number < end)
            .filter_map(|(_, read)| loads.get(read))
        {
            let failure = (!answer.doubts.is_empty()).then_some(UNREADABLE);
            self.failure = self
                .failure
                .or(failure)
                .or(answer.is_truncated.then_some(OVER_BUDGET));
            for item in answer
                .items
                .iter()
                .filter(|item| catalog.is_visible(db, &item.key, item.place))
            {
                offer(self, &item.key, item.into());
            }
        }
        end.checked_add(FILES_CURSOR).unwrap_or(0)
    }

    /// The reads for about `count` keys with their numbers, and the number after them. That is the maximum at the end.
    fn plan_blocks(&mut self, db: u8, from: u64, count: usize, select: &Select) -> (Vec<(u64, Read)>, u64) {
        let catalog = self.state.keyspace.catalog();
        let buckets = Bucket::of_database(db);
        let mut reads = Vec::new();
        let mut left = count as u64;
        for (seen, (start, file)) in catalog.scan_order.files(from).enumerate() {
            if count < usize::MAX && seen - reads.len() == SKIPPED_FILES_MAX {
                return (reads, start);
            }
            if !catalog.may_show(file.id, |bucket| buckets.contains(&bucket.into()))
                || self.is_expired(file.last_deadline)
            {
                continue;
            }
            let first = from.saturating_sub(start);
            let block_keys = file.items.div_ceil(file.blocks.max(1)).max(1);
            let end = file.blocks.min(first.saturating_add(left.div_ceil(block_keys)));
            if first < end {
                reads.push((
                    start + first,
                    Read::Blocks {
                        file: Box::new(*file),
                        range: (first, end),
                        select: select.clone(),
                    },
                ));
            }
            if end < file.blocks {
                return (reads, start + end);
            }
            left = left.saturating_sub((end - first) * block_keys);
        }
        (reads, u64::MAX)
    }
}
