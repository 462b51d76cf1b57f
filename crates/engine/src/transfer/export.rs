//! The source's side of a copy: one pass over the keyspace, and the keys that change behind it.

use std::collections::BTreeMap;

use idem_protocol::idem::IdemRecord;
use idem_protocol::shard::SlotSet;
use idem_protocol::slot::slot;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};

use crate::keyspace::{EntryRef, HashPart, Keyspace, ValueRef};
use crate::results::Load;

/// The limits for each of a batch's two parts. Encoding or appending a batch blocks all clients for about a millisecond.
const PART_KEYS_MAX: usize = 1024;
const PART_BYTES_MAX: usize = 512 << 10;
/// The partitions that one batch examines. Each has about a thousand entries.
const PARTITIONS_MAX: usize = 4;

/// Some keys for the target.
#[derive(Debug, Default)]
pub struct KeyBatch {
    /// Encoded records.
    pub records: Vec<u8>,
    /// Spilled records. The caller reads each one, and passes it to [`KeyBatch::put_string`].
    pub loads: Vec<(Load, Deadline)>,
    /// The size of the present part, including its loads.
    keys: usize,
    bytes: usize,
}

impl KeyBatch {
    /// Whether the batch has no key.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.loads.is_empty()
    }

    /// Adds a string. An IDEM record becomes opcode 53, so that `walctl` finds it in the target's log.
    pub fn put_string(&mut self, key: &[u8], deadline: Deadline, value: &[u8]) {
        self.put(&match IdemRecord::decode_stored(value) {
            Ok(record) if deadline.is_some() => Record::IdempotencyPut {
                key,
                deadline,
                record,
            },
            _ => Record::StringPut { key, deadline, value },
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
        (self.keys, self.bytes) = (self.keys + 1, self.bytes + bytes);
    }

    fn begin_part(&mut self) {
        (self.keys, self.bytes) = (0, 0);
    }

    fn is_part_full(&self) -> bool {
        self.keys >= PART_KEYS_MAX || self.bytes >= PART_BYTES_MAX
    }
}

/// The work that remains of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The pass has visited every key.
    pub is_pass_done: bool,
    /// The keys that must be sent again.
    pub keys: usize,
    /// Their approximate size.
    pub bytes: u64,
    /// The position of the pass in hash order, or the maximum after it.
    pub position: u64,
}

/// The progress of a copy.
#[derive(Debug)]
pub(crate) struct Export {
    slots: SlotSet,
    /// The pass has visited every key below this position in hash order.
    position: Option<u64>,
    /// The keys that the target may have in an older state, with their approximate size.
    changed: BTreeMap<Box<[u8]>, u64>,
    changed_bytes: u64,
    /// The large hashes that the pass has found, and the one that has changed. Each has the position of its next field.
    found_hashes: Vec<(Box<[u8]>, u64)>,
    changed_hash: Option<(Box<[u8]>, u64)>,
}

impl Export {
    pub(crate) fn new(slots: SlotSet) -> Export {
        Export {
            slots,
            position: Some(0),
            changed: BTreeMap::new(),
            changed_bytes: 0,
            found_hashes: Vec::new(),
            changed_hash: None,
        }
    }

    pub(crate) fn backlog(&self) -> Backlog {
        Backlog {
            is_pass_done: self.position.is_none() && self.found_hashes.is_empty(),
            keys: self.changed.len() + usize::from(self.changed_hash.is_some()),
            bytes: self.changed_bytes,
            position: self.position.unwrap_or(u64::MAX),
        }
    }

    /// Notes the keys of an appended record. A flush has none; the caller must cancel the move.
    #[cold]
    pub(crate) fn note(&mut self, keyspace: &Keyspace, record: &Record<'_>) {
        if let Record::Transaction { records } = record {
            records
                .iter()
                .for_each(|(_, record)| self.note(keyspace, &record));
        } else if let Some(key) = record.key() {
            self.note_key(keyspace, key, record.encoded_len());
        }
    }

    /// Sends the key again, if it belongs to the move and the pass has visited it.
    #[cold]
    pub(crate) fn note_key(&mut self, keyspace: &Keyspace, key: &[u8], record_bytes: u64) {
        if self.slots.contains(slot(key))
            && self
                .position
                .is_none_or(|position| keyspace.position_of_key(key) < position)
        {
            // A small change, such as a new deadline, makes the source send the whole value again.
            let value_bytes = keyspace.get(0, key).map_or(0, |entry| match entry.value() {
                ValueRef::String(value) => value.len() as u64,
                ValueRef::Spilled(reference) => reference.value_bytes.into(),
                ValueRef::Hash(hash) => hash.heap_bytes() as u64,
            });
            self.queue(key, record_bytes.max(value_bytes));
        }
    }

    /// Makes a later batch send the key.
    pub(crate) fn queue(&mut self, key: &[u8], bytes: u64) {
        self.changed_bytes += bytes;
        self.changed_bytes -= self.changed.insert(key.into(), bytes).unwrap_or(0);
    }

    /// Takes some changed keys, and continues the pass. Each has its own share, so that writes cannot stall the pass.
    pub(crate) fn next_batch(&mut self, keyspace: &Keyspace, now: UnixMs) -> KeyBatch {
        let mut batch = KeyBatch::default();
        let live = |key: &[u8]| {
            keyspace
                .get(0, key)
                .filter(|entry| !entry.deadline().has_expired(now))
        };
        while !batch.is_part_full() {
            if let Some((key, from)) = self.changed_hash.take() {
                self.changed_hash = put_fields(&mut batch, &key, live(&key), from).map(|next| (key, next));
            } else if let Some((key, bytes)) = self.changed.pop_first() {
                self.changed_bytes -= bytes;
                match live(&key) {
                    Some(entry) => self.changed_hash = put_entry(&mut batch, entry).map(|next| (key, next)),
                    None => batch.delete(&key),
                }
            } else {
                break;
            }
        }
        batch.begin_part();
        for _ in 0..PARTITIONS_MAX {
            if batch.is_part_full() {
                break;
            } else if let Some((key, from)) = self.found_hashes.pop() {
                let next = put_fields(&mut batch, &key, live(&key), from);
                self.found_hashes.extend(next.map(|next| (key, next)));
            } else if let Some(position) = self.position {
                self.position = keyspace.walk(0, position, &mut |entry| {
                    if self.slots.contains(slot(entry.key())) && !entry.deadline().has_expired(now) {
                        let next = put_entry(&mut batch, entry);
                        self.found_hashes
                            .extend(next.map(|next| (entry.key().into(), next)));
                    }
                    !batch.is_part_full()
                });
            }
        }
        batch
    }
}

/// Adds an entry. For a large hash, returns the position of the fields that remain.
fn put_entry(batch: &mut KeyBatch, entry: EntryRef<'_>) -> Option<u64> {
    let (key, deadline) = (entry.key(), entry.deadline());
    match entry.value() {
        ValueRef::String(value) => batch.put_string(key, deadline, value),
        ValueRef::Spilled(reference) => {
            batch.count(key.len() + reference.value_bytes as usize);
            let key = key.into();
            batch.loads.push((
                Load {
                    db: 0,
                    key,
                    reference,
                },
                deadline,
            ));
        }
        ValueRef::Hash(_) => {
            // HashPut would keep the fields of an earlier copy.
            batch.delete(key);
            return put_fields(batch, key, Some(entry), 0);
        }
    }
    None
}

/// Adds the fields from the position `from`, and returns the next position. A hash that changes meanwhile is queued again.
fn put_fields(batch: &mut KeyBatch, key: &[u8], entry: Option<EntryRef<'_>>, from: u64) -> Option<u64> {
    let Some((ValueRef::Hash(value), deadline)) = entry.map(|entry| (entry.value(), entry.deadline())) else {
        // An expiry has no record, and the target's copy expires a moment later. It must not show a part of the hash.
        if entry.is_none() {
            batch.delete(key);
        }
        return None;
    };
    let HashPart { fields, next } = value.part(from, PART_BYTES_MAX);
    if !fields.is_empty() {
        let fields = fields.as_slice().into();
        batch.put(&Record::HashPut {
            key,
            deadline,
            fields,
        });
    }
    next
}
