//! Serializes a keyspace incrementally while it changes: the fuzzy snapshot.
//!
//! A [`SnapshotCursor`] visits each database in hash order and encodes entries as StringPut and HashPut records. It skips
//! the completed records with a deadline. A listed file or the log after the start has each of them.
//!
//! The node applies commands between steps, so the snapshot alone is not consistent. Loading it and replaying the log from
//! its start lsn to its end lsn gives the exact state:
//!
//! * The snapshot holds some version of every entry that exists from the start until the cursor passes it.
//! * That version includes all earlier changes, and the log holds all later ones. Records are idempotent.
//! * Expired entries are omitted. Later records treat them as absent, and earlier records did not extend their
//!   deadline.

use idem_protocol::results::ListedFile;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::Record;
use idem_protocol::{Lsn, UnixMs};

use crate::keyspace::{EntryRef, Keyspace, ValueRef};

/// The maximum number of partitions that one step visits, including empty ones.
const PARTITIONS_PER_STEP: usize = 16;

/// The progress of a snapshot.
#[derive(Debug, Default)]
pub struct SnapshotCursor {
    files: Vec<ListedFile>,
    /// The number of files that are written.
    listed: usize,
    /// The index of a file, and the position of its next tombstone.
    next_tombstone: (usize, u64),
    db: u8,
    /// Everything below this hash in `db` is written.
    position: u64,
    has_begun: bool,
    walked: bool,
    counts: Vec<(u8, u64)>,
}

impl SnapshotCursor {
    /// Begins a snapshot. No span may have items on both sides of `start`, and the files below it must be synced.
    pub fn new(keyspace: &Keyspace, start: Lsn) -> Self {
        let files = keyspace
            .catalog()
            .listed()
            .filter(|file| file.id.seal < start)
            .collect();
        SnapshotCursor {
            files,
            ..Self::default()
        }
    }

    /// The result files of the snapshot.
    pub fn files(&self) -> &[ListedFile] {
        &self.files
    }

    /// Appends the next items to `out`. `at` and `log_time` must be the log's current end and time.
    ///
    /// A step stops after the item that reaches `max_bytes`, or after a fixed number of partitions. Returns true when
    /// the snapshot is complete; `at` is then its end lsn.
    pub fn step(
        &mut self,
        keyspace: &Keyspace,
        at: Lsn,
        log_time: UnixMs,
        max_bytes: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let mut items = ItemWriter {
            at,
            log_time,
            full_at: out.len().saturating_add(max_bytes.max(1)),
            out,
        };
        while let Some(file) = self.files.get(self.listed) {
            items.item(SnapshotItem::File(*file));
            self.listed += 1;
            if items.is_full() {
                return false;
            }
        }
        if !self.has_begun {
            self.has_begun = true;
            if let horizon @ Some(_) = keyspace.horizon() {
                items.record(0, &Record::Horizon(horizon));
            }
            if let Some(ownership) = keyspace.ownership() {
                items.record(
                    0,
                    &Record::Ownership {
                        body: &ownership.encode(),
                    },
                );
            }
            keyspace
                .catalog()
                .hidden_ranges()
                .filter(|_| !self.files.is_empty())
                .for_each(|range| items.item(range));
        }
        self.write_tombstones(keyspace, &mut items);
        for _ in 0..PARTITIONS_PER_STEP {
            if items.is_full() || self.walked {
                break;
            }
            self.walk(keyspace, &mut items);
        }
        self.walked
    }

    /// The number of keys written per non-empty database, for the trailer.
    ///
    /// The reader rejects a snapshot whose counts differ from its own.
    pub fn counts(&self) -> &[(u8, u64)] {
        &self.counts
    }

    /// Writes tombstones until the output is full. A file that has died meanwhile needs none.
    fn write_tombstones(&mut self, keyspace: &Keyspace, items: &mut ItemWriter<'_>) {
        while let (index, from) = self.next_tombstone
            && let Some(listed) = self.files.get(index).filter(|_| !items.is_full())
        {
            let file = keyspace.catalog().file(listed.id);
            let next = file.and_then(|file| file.tombstones(from).next());
            if let Some((item, bucket)) = next {
                items.item(SnapshotItem::Tombstone(item, bucket));
            }
            self.next_tombstone = next.map_or((index + 1, 0), |(item, _)| (index, item.position + 1));
        }
    }

    /// Writes entries until the current partition ends or the output is full.
    fn walk(&mut self, keyspace: &Keyspace, items: &mut ItemWriter<'_>) {
        let db = self.db;
        let next = keyspace.walk_others(db, self.position, &mut |entry| {
            if !entry.deadline().has_expired(items.log_time) {
                count(&mut self.counts, db);
                items.entry(db, entry);
            }
            !items.is_full()
        });
        match (
            next,
            (db..=u8::MAX).skip(1).find(|db| keyspace.others(*db, false) > 0),
        ) {
            (Some(next), _) => self.position = next,
            (None, Some(db)) => (self.db, self.position) = (db, 0),
            (None, None) => self.walked = true,
        }
    }
}

fn count(counts: &mut Vec<(u8, u64)>, db: u8) {
    match counts.last_mut() {
        Some((last, keys)) if *last == db => *keys += 1,
        _ => counts.push((db, 1)),
    }
}

/// The output of one step.
struct ItemWriter<'o> {
    at: Lsn,
    log_time: UnixMs,
    full_at: usize,
    out: &'o mut Vec<u8>,
}

impl ItemWriter<'_> {
    fn is_full(&self) -> bool {
        self.out.len() >= self.full_at
    }

    fn record(&mut self, db: u8, record: &Record<'_>) {
        record.encode(self.at, self.log_time, db, self.out);
    }

    fn entry(&mut self, db: u8, entry: EntryRef<'_>) {
        let key = entry.key();
        let deadline = entry.deadline();
        match entry.value() {
            ValueRef::String(value) => self.record(db, &Record::StringPut { key, deadline, value }),
            ValueRef::Hash(fields) => self.record(
                db,
                &Record::HashPut {
                    key,
                    deadline,
                    fields,
                },
            ),
        }
    }

    fn item(&mut self, item: SnapshotItem<'_>) {
        item.encode(self.at, self.log_time, 0, self.out);
    }
}

#[cfg(test)]
mod tests;
