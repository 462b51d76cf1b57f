//! The source's side of a copy: one pass over the table and the result files, and the keys that change meanwhile.
//!
//! The source serves the slots while it copies them. A key can thus change behind the pass, and an item can leave the
//! table for a file before the pass reaches it. If the copy missed such a key, its operation could run again on the target.
//!
//! From the start of the copy, the node therefore queues the key of each record in the slots, wherever the pass is. A batch
//! sends a queued key in its present state, or a Delete if it is gone. The pass then has to find only the keys that never
//! change:
//!
//! | the key is | it is sent by |
//! |---|---|
//! | no item | the pass over the table, whose hash order survives growth |
//! | an item that is not indexed when that pass reaches its position | the same pass, because the item is still in the table |
//! | an item that is indexed by then | the pass over the files |
//!
//! The list of files is taken when the pass over the table ends, so it has every live file that was indexed in time. An item
//! of a file is sent only while it is visible, so it cannot overwrite a later state of its key. The target has the state of
//! the source once the pass is done and no key is queued ([`ExportBacklog`]).
//!
//! The cost is that a key can be sent more than once, and that even a new deadline sends the whole value again. The queue and
//! the pass each have their own share of a batch, so that writes cannot stall the pass.

use std::collections::BTreeMap;

use idem_protocol::results::{ListedFile, Read, Select, Stored, Value};
use idem_protocol::shard::SlotSet;
use idem_protocol::slot::slot;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Lsn, UnixMs};

use crate::keyspace::{EntryRef, Keyspace, ValueRef};
use crate::results::{Loads, Lookup};

/// The limits for each of a batch's two parts. Encoding or appending a batch blocks all clients for about a millisecond.
const PART_KEYS_MAX: usize = 1024;
const PART_BYTES_MAX: usize = 512 << 10;
/// The partitions that one batch examines. Each has about a thousand entries.
const PARTITIONS_MAX: usize = 4;
/// The key blocks that one batch reads.
const BLOCKS_MAX: u64 = 4;
/// The files that one batch examines. Each has a count per slot.
const FILES_MAX: usize = 32;

/// Some keys for the target.
#[derive(Debug, Default)]
pub struct KeyBatch {
    /// Encoded records.
    pub records: Vec<u8>,
    /// The key or the file that the source cannot read. The move must then fail.
    pub unreadable: Option<Vec<u8>>,
    /// The reads that the next batch needs.
    pub(crate) wanted: Vec<Read>,
    /// The size of the present part.
    keys: usize,
    bytes: usize,
}

impl KeyBatch {
    /// Adds an item if its value was read, and notes one that is lost.
    fn put_item(&mut self, item: &Stored) {
        match &item.value {
            Value::Bytes(value) => self.put(&Record::put(&item.key, item.deadline, value)),
            Value::Lost => self.unreadable = Some(item.key.to_vec()),
            Value::Skipped(_) => {}
        }
    }

    fn put_entry(&mut self, entry: EntryRef<'_>) {
        let (key, deadline) = (entry.key(), entry.deadline());
        self.put(&match entry.value() {
            ValueRef::String(value) => Record::put(key, deadline, value),
            ValueRef::Hash(fields) => Record::HashPut {
                key,
                deadline,
                fields,
            },
        });
    }

    fn put(&mut self, record: &Record<'_>) {
        let before = self.records.len();
        record.encode(Lsn::ZERO, UnixMs::ZERO, 0, &mut self.records);
        self.count(self.records.len() - before);
    }

    fn delete(&mut self, key: &[u8]) {
        let reason = DeleteReason::Moved;
        self.put(&Record::Delete { reason, key });
    }

    fn count(&mut self, bytes: usize) {
        self.keys += 1;
        self.bytes += bytes;
    }

    fn begin_part(&mut self) {
        self.keys = 0;
        self.bytes = 0;
    }

    fn is_part_full(&self) -> bool {
        self.keys >= PART_KEYS_MAX || self.bytes >= PART_BYTES_MAX
    }
}

/// The work that remains of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExportBacklog {
    /// The pass has visited every key.
    pub is_pass_done: bool,
    /// The keys that must be sent again. A horizon that must be sent counts as one.
    pub keys: usize,
    /// Their approximate size.
    pub bytes: u64,
    /// The progress of the pass, up to the maximum.
    pub position: u64,
}

/// The progress of a copy.
#[derive(Debug)]
pub(crate) struct Export {
    slots: SlotSet,
    /// The pass has visited every key below this position in hash order.
    position: Option<u64>,
    /// The end of the log when the copy began. Each later item is sent as a change.
    began: Lsn,
    /// After the table: the files to read, the index of the next one, and its next block.
    files: Vec<ListedFile>,
    next_block: (usize, u64),
    /// The keys that the target may have in an older state, with their approximate size.
    changed: BTreeMap<Box<[u8]>, u64>,
    changed_bytes: u64,
    /// The target lacks the present horizon.
    is_horizon_due: bool,
}

impl Export {
    pub(crate) fn new(slots: SlotSet, began: Lsn) -> Export {
        Export {
            slots,
            position: Some(0),
            began,
            files: Vec::new(),
            next_block: (0, 0),
            changed: BTreeMap::new(),
            changed_bytes: 0,
            is_horizon_due: true,
        }
    }

    pub(crate) fn backlog(&self) -> ExportBacklog {
        let files_left = (self.files.len() - self.next_block.0) as u64;
        let file_share = u64::MAX / 2 / self.files.len().max(1) as u64;
        ExportBacklog {
            is_pass_done: self.position.is_none() && files_left == 0,
            keys: self.changed.len() + usize::from(self.is_horizon_due),
            bytes: self.changed_bytes,
            position: self
                .position
                .map_or(u64::MAX - files_left * file_share, |position| position / 2),
        }
    }

    /// Notes the keys of an appended record. A flush has none; the caller must cancel the move.
    #[cold]
    pub(crate) fn note(&mut self, keyspace: &Keyspace, record: &Record<'_>) {
        if let Record::Transaction { records } = record {
            records
                .iter()
                .for_each(|(_, record)| self.note(keyspace, &record));
        } else if let Record::Horizon(_) = record {
            self.is_horizon_due = true;
        } else if let Some(key) = record.key() {
            self.note_key(keyspace, key, record.encoded_len());
        }
    }

    /// Sends the key, if it belongs to the move.
    #[cold]
    pub(crate) fn note_key(&mut self, keyspace: &Keyspace, key: &[u8], record_bytes: u64) {
        if self.slots.contains(slot(key)) {
            let value_bytes = keyspace.get(0, key).map_or(0, |entry| match entry.value() {
                ValueRef::String(value) => value.len() as u64,
                ValueRef::Hash(hash) => hash.bytes().len() as u64,
            });
            self.queue(key, record_bytes.max(value_bytes));
        }
    }

    fn queue(&mut self, key: &[u8], bytes: u64) {
        self.changed_bytes += bytes;
        self.changed_bytes -= self.changed.insert(key.into(), bytes).unwrap_or(0);
    }

    /// Takes some changed keys, and continues the pass.
    pub(crate) fn next_batch(&mut self, keyspace: &Keyspace, loads: &Loads, now: UnixMs) -> KeyBatch {
        let mut batch = KeyBatch::default();
        let mut unread = Vec::new();
        if std::mem::take(&mut self.is_horizon_due) {
            batch.put(&Record::Horizon(keyspace.horizon()));
        }
        let live = |key: &[u8]| {
            keyspace
                .get(0, key)
                .filter(|entry| !entry.deadline().has_expired(now))
        };
        while !batch.is_part_full()
            && let Some((key, bytes)) = self.changed.pop_first()
        {
            self.changed_bytes -= bytes;
            match live(&key) {
                Some(entry) => batch.put_entry(entry),
                None => match keyspace.catalog().look_up(0, &key, loads, now) {
                    Lookup::Miss | Lookup::Expired(_) => batch.delete(&key),
                    Lookup::Found(item) if matches!(item.value, Value::Bytes(_)) => batch.put_item(item),
                    lookup => {
                        if let Lookup::Found(item) = lookup {
                            batch.put_item(item);
                        } else if matches!(lookup, Lookup::Doubt) {
                            batch.unreadable = Some(key.to_vec());
                        }
                        batch.count(usize::try_from(bytes).unwrap_or(PART_BYTES_MAX));
                        batch.wanted.push(Read::Key {
                            db: 0,
                            key: key.clone(),
                        });
                        unread.push((key, bytes));
                    }
                },
            }
        }
        unread.iter().for_each(|(key, bytes)| self.queue(key, *bytes));
        batch.begin_part();
        for _ in 0..PARTITIONS_MAX {
            let Some(position) = self.position.filter(|_| !batch.is_part_full()) else {
                break;
            };
            self.position = keyspace.walk(0, position, &mut |entry| {
                let is_covered = keyspace.is_indexed(&entry)
                    || entry.item().is_some_and(|item| item.position >= self.began.get());
                if !is_covered && self.slots.contains(slot(entry.key())) && !entry.deadline().has_expired(now)
                {
                    batch.put_entry(entry);
                }
                !batch.is_part_full()
            });
            if self.position.is_none() {
                let indexed = keyspace.catalog().scan_order.files(0).map(|(_, file)| *file);
                self.files = indexed.filter(|file| file.first < self.began.get()).collect();
            }
        }
        self.pass_files(&mut batch, keyspace, loads, now);
        batch
    }

    /// Adds the blocks that the caller has read since the last batch, and asks for the next ones.
    fn pass_files(&mut self, batch: &mut KeyBatch, keyspace: &Keyspace, loads: &Loads, now: UnixMs) {
        let catalog = keyspace.catalog();
        let end = self.files.len().min(self.next_block.0 + FILES_MAX);
        while let Some(file) = self.files[..end].get(self.next_block.0) {
            let (index, first) = self.next_block;
            if first >= file.blocks
                || file.last_deadline.has_expired(now)
                || !catalog.may_show(file.id, |bucket| self.slots.contains(bucket))
            {
                self.next_block = (index + 1, 0);
                continue;
            }
            let range = (first, file.blocks.min(first + BLOCKS_MAX));
            let read = Read::Blocks {
                file: Box::new(*file),
                range,
                select: Select::Slots(self.slots.clone()),
            };
            let Some(answer) = loads.get(&read) else {
                return batch.wanted.push(read);
            };
            if !answer.doubts.is_empty() {
                batch.unreadable = Some(file.id.name().into());
                return;
            }
            let is_due = |item: &&Stored| {
                item.place.position < self.began.get()
                    && !item.deadline.has_expired(now)
                    && catalog.is_visible(0, &item.key, item.place)
            };
            for item in answer.items.iter().filter(is_due) {
                batch.put_item(item);
                if !matches!(item.value, Value::Bytes(_)) {
                    return batch.wanted.push(read);
                }
            }
            self.next_block.1 = range.1;
        }
    }
}
