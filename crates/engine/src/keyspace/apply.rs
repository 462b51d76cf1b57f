//! Applies log records to the keyspace.
//!
//! A record applies to any state: older, newer, or with another type under the key. Replaying a range twice therefore
//! gives the same state. An entry that had expired at the *record's own* time counts as absent. Neither the wall clock
//! nor the removal of expired entries affects the result.
//!
//! | record | key absent or expired | key of another type |
//! |---|---|---|
//! | StringPut, HashPut, IdempotencyPut (other than aborted) | stored | replaced |
//! | IdempotencyPut (aborted), Delete | stays absent | removed |
//! | DeadlinePut | no change | deadline set |

use idem_protocol::horizon::{Horizon, HorizonCause};
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::results::{Bucket, Item};
use idem_protocol::shard::Ownership;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};

use super::Keyspace;
use super::database::Database;
use super::entry::{Content, EntryRef};
use super::lazy_free::FREED_PER_RECORD;
use crate::prefixes::KeyPrefixes;

impl Keyspace {
    /// Applies one record. `time` is the record's time; during a replay it can be older than the state.
    ///
    /// `at` is the record's lsn, or the position of a transaction's part. The catalog needs each record once, in order.
    pub fn apply(&mut self, at: Lsn, time: UnixMs, db: u8, record: &Record<'_>) {
        let position = at.get();
        self.lazy_free.free(FREED_PER_RECORD);
        self.catalog.begin_record(position, time);
        match *record {
            Record::StringPut { key, deadline, value } if deadline.is_some() && is_completed(value) => self
                .put_item(&Item {
                    position,
                    time,
                    db,
                    key,
                    deadline,
                    value,
                }),
            Record::StringPut { key, deadline, value } => {
                self.put(time, db, key, deadline, Content::String(value));
            }
            Record::Delete { key, reason } => {
                if reason == DeleteReason::Command
                    && self.get(db, key).is_some_and(|entry| entry.is_pending())
                {
                    self.last_deletion = Some(time);
                }
                self.delete(db, key);
            }
            Record::DeadlinePut { key, deadline } => self.put_deadline(time, db, key, deadline),
            Record::HashPut {
                key,
                deadline,
                fields,
            } => self.put(time, db, key, deadline, Content::Hash(fields)),
            Record::FlushDb => self.flush(db, position),
            Record::FlushAll => (0..=u8::MAX).for_each(|db| self.flush(db, position)),
            Record::Transaction { records } => {
                let mut follows_tombstone = false;
                for (part, (db, record)) in (0..).zip(records.iter()) {
                    // A tombstone precedes each edit of a result, which need not be in memory.
                    let is_deletion = match record {
                        Record::Delete { reason, .. } => follows_tombstone && reason == DeleteReason::Command,
                        Record::Horizon(horizon) => {
                            horizon.is_some_and(|horizon| horizon.cause == HorizonCause::Flush)
                        }
                        _ => false,
                    };
                    if is_deletion {
                        self.last_deletion = Some(time);
                    }
                    follows_tombstone = matches!(record, Record::Tombstone { .. });
                    self.apply(at.plus(part), time, db, &record);
                }
            }
            Record::IdempotencyPut {
                key,
                deadline,
                record,
                ..
            } => match record.state {
                IdemState::Pending | IdemState::Held { .. } | IdemState::Kept(_) | IdemState::Released(_) => {
                    self.put(time, db, key, deadline, Content::Idem(&record))
                }
                IdemState::Aborted => self.delete(db, key),
                IdemState::Completed => {
                    let mut packed = std::mem::take(&mut self.packed);
                    packed.clear();
                    record.encode(&mut packed);
                    self.put_item(&Item {
                        position,
                        time,
                        db,
                        key,
                        deadline,
                        value: &packed,
                    });
                    self.packed = packed;
                }
            },
            Record::Tombstone { key, item } => {
                self.catalog.add_tombstone(item, Bucket::of(db, key));
                if item.position < self.catalog.indexed().get() {
                    self.prune_scan_order(2);
                    self.catalog.scan_order.add_key(db, key);
                }
            }
            Record::Seal { nonce } => self.catalog.seal(at..at.plus(record.encoded_len()), nonce),
            Record::DropFile { file } => self.catalog.drop_file(file),
            Record::Ownership { body } => {
                self.put_ownership(Ownership::decode(body).expect("a record's body is valid"))
            }
            Record::Horizon(horizon) => self.horizon = horizon,
            Record::EpochStart {
                horizon: Some(loss), ..
            } => self.set_horizon(loss.horizon(time)),
            Record::EpochStart { horizon: None, .. } | Record::Clock => {}
        }
    }

    /// Has the effect of a Horizon record.
    pub(crate) fn set_horizon(&mut self, horizon: Horizon) {
        self.horizon = Some(horizon);
    }

    /// Stores one item of a snapshot.
    pub fn load(&mut self, time: UnixMs, db: u8, item: &SnapshotItem<'_>) {
        match *item {
            // A value of a snapshot has no position, so it must not become an item.
            SnapshotItem::Record(Record::StringPut { key, deadline, value }) => {
                self.put(time, db, key, deadline, Content::String(value))
            }
            SnapshotItem::Record(record) => self.apply(Lsn::ZERO, time, db, &record),
            SnapshotItem::File(file) => self.catalog.load(file),
            SnapshotItem::Tombstone(item, bucket) => self.catalog.add_tombstone(item, bucket),
            SnapshotItem::Hidden { first, last, below } => self
                .catalog
                .hide(first.get().into()..usize::from(last.get()) + 1, below),
        }
    }

    fn put(&mut self, time: UnixMs, db: u8, key: &[u8], deadline: Deadline, content: Content<'_>) {
        let hash = self.hasher.hash(key);
        let on_expired = |entry: EntryRef<'_>| self.expiry_watch.note(db, entry);
        database_mut(&mut self.databases, db, self.is_shard, &self.prefixes).put(
            hash,
            key,
            deadline.get(),
            content,
            time.get(),
            on_expired,
        );
    }

    fn put_item(&mut self, item: &Item<'_>) {
        let content = Content::Item(item.value, self.catalog.add_item(item));
        self.put(item.time, item.db, item.key, item.deadline, content);
    }

    fn delete(&mut self, db: u8, key: &[u8]) {
        self.catalog.scan_order.remove_key(db, key);
        let hash = self.hasher.hash(key);
        let Some(database) = self.existing_mut(db) else {
            return;
        };
        database.remove(hash, key);
    }

    fn put_deadline(&mut self, time: UnixMs, db: u8, key: &[u8], deadline: Deadline) {
        let hash = self.hasher.hash(key);
        let Some(database) = self.existing_mut(db) else {
            return;
        };
        if database
            .find(hash, key)
            .is_some_and(|entry| !entry.deadline().has_expired(time))
        {
            database.set_deadline(hash, key, deadline.get(), time.get());
        }
    }

    fn flush(&mut self, db: u8, position: u64) {
        if !self.catalog.is_empty() {
            self.catalog.hide(Bucket::of_database(db), position);
        }
        self.flushes += u64::from(db == 0);
        if let Some(database) = self.databases.get_mut(usize::from(db)).and_then(Option::take) {
            self.lazy_free.push(database.into_flushed());
        }
    }

    pub(super) fn existing_mut(&mut self, db: u8) -> Option<&mut Database> {
        self.databases.get_mut(usize::from(db))?.as_deref_mut()
    }
}

fn database_mut<'d>(
    databases: &'d mut Vec<Option<Box<Database>>>,
    db: u8,
    is_shard: bool,
    prefixes: &KeyPrefixes,
) -> &'d mut Database {
    let index = usize::from(db);
    if databases.len() <= index {
        databases.resize_with(index + 1, || None);
    }
    databases[index].get_or_insert_with(|| Box::new(Database::new(is_shard && db == 0, prefixes)))
}

/// Whether a string is a completed IDEM record.
pub(crate) fn is_completed(value: &[u8]) -> bool {
    IdemRecord::decode_stored(value).is_ok_and(|record| record.state == IdemState::Completed)
}
