//! A keyspace and its position in the log.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use idem_engine::Keyspace;
use idem_engine::keyspace::{EntryRef, ValueRef};
use idem_protocol::idem::IdemRecord;
use idem_protocol::results::{ListedFile, Place};
use idem_protocol::wal::Record;
use idem_protocol::{ClusterId, Deadline, HistoryEntry, Lsn, UnixMs};

use crate::read::log::{Entry, Part};
use crate::read::source::Source;

/// Expired entries are freed during replay, so that memory follows the live keys and not the log's length.
const CLEANUP_INTERVAL_RECORDS: u64 = 256;
const CLEANUP_BUDGET: usize = 8192;

/// The table keeps the items of the last one or two such lengths of log.
const WINDOW_BYTES: u64 = 8 << 20;

pub(crate) struct State {
    /// May still contain expired entries, and lacks the older items. [`State::each_key`] finds those.
    pub(crate) keyspace: Keyspace,
    /// The end of the last record.
    pub(crate) lsn: Lsn,
    /// The log's time at `lsn`.
    pub(crate) time: UnixMs,
    /// The checksum of the last record, or 0 at lsn 0.
    pub(crate) last_crc: u32,
    /// The epochs that started before `lsn`, oldest first.
    pub(crate) history: Vec<HistoryEntry>,
    /// The cluster of the snapshot that the state was loaded from.
    pub(crate) cluster: Option<ClusterId>,
    /// The start of that snapshot, or 0.
    pub(crate) base: Lsn,
    pub(super) source: Source,
    /// The items below this lsn have left the table. The log has this many items between `base` and there.
    pub(super) released: (Lsn, u64),
    next_release: (Lsn, u64),
    /// The log's items between `base` and `lsn`.
    pub(super) items: u64,
    /// The damaged files whose items come from the log instead.
    pub(super) files_in_log: BTreeSet<ListedFile>,
    /// The first record after damage.
    salvaged_from: Lsn,
    /// The position of each key's last put after damage. It replaces the tombstones that may be lost.
    pub(super) salvaged: HashMap<(u8, Box<[u8]>), u64>,
    records: u64,
}

impl State {
    /// The empty state at lsn 0.
    pub(crate) fn new(source: &Source) -> State {
        // Clients choose the keys. A random seed prevents deliberate hash collisions.
        let seed = [0, 1, 2, 3].map(|index| RandomState::new().hash_one(index));
        State {
            keyspace: Keyspace::new(256, seed),
            lsn: Lsn::ZERO,
            time: UnixMs::ZERO,
            last_crc: 0,
            history: Vec::new(),
            cluster: None,
            base: Lsn::ZERO,
            source: source.clone(),
            released: (Lsn::ZERO, 0),
            next_release: (Lsn::ZERO, 0),
            items: 0,
            files_in_log: BTreeSet::new(),
            salvaged_from: Lsn::MAX,
            salvaged: HashMap::new(),
            records: 0,
        }
    }

    /// Applies a record after damage.
    pub(super) fn salvage(&mut self, entry: &Entry<'_>) {
        self.salvaged_from = self.salvaged_from.min(entry.raw.lsn);
        for part in entry.parts() {
            if let Record::IdempotencyPut { key, .. } = part.record {
                self.salvaged
                    .insert((part.db, key.into()), part.position(&entry.raw).get());
            }
        }
        self.apply_if(entry, |_, part| {
            matches!(part.record, Record::IdempotencyPut { .. } | Record::Seal { .. })
        });
    }

    pub(crate) fn apply(&mut self, entry: &Entry<'_>) {
        self.apply_if(entry, |_, _| true);
    }

    /// Advances past `entry` and applies the parts that `accept` selects. `accept` sees the state before each part.
    pub(crate) fn apply_if(&mut self, entry: &Entry<'_>, mut accept: impl FnMut(&State, &Part<'_>) -> bool) {
        let raw = &entry.raw;
        self.time = self.time.max(raw.time);
        for part in entry.parts() {
            self.items += u64::from(part.item().is_some());
            if accept(self, &part) {
                part.apply(raw, &mut self.keyspace);
            }
        }
        if raw.lsn >= self.next_release.0.plus(WINDOW_BYTES) {
            self.released = std::mem::replace(&mut self.next_release, (raw.end(), self.items));
            self.keyspace.release(self.released.0, 0, usize::MAX);
        }
        self.history.extend(entry.record.history_entry(raw.lsn));
        (self.lsn, self.last_crc) = (raw.end(), raw.crc);
        self.records += 1;
        if self.records.is_multiple_of(CLEANUP_INTERVAL_RECORDS) {
            self.keyspace.maintain(raw.time, CLEANUP_BUDGET);
            self.keyspace.remove_expired(raw.time, CLEANUP_BUDGET);
        }
    }

    /// The table's entry for `key`, unless it has expired.
    pub(crate) fn get(&self, db: u8, key: &[u8]) -> Option<EntryRef<'_>> {
        self.keyspace
            .get(db, key)
            .filter(|entry| !entry.deadline().has_expired(self.time))
    }

    /// The table's unexpired entries with their databases, in no particular order.
    pub(crate) fn live(&self) -> impl Iterator<Item = (u8, EntryRef<'_>)> {
        self.keyspace
            .iter()
            .filter(|(_, entry)| !entry.deadline().has_expired(self.time))
    }

    /// The live, sealed files.
    pub(crate) fn files(&self) -> impl Iterator<Item = ListedFile> {
        self.keyspace
            .catalog()
            .listed()
            .filter(|file| !file.last_deadline.has_expired(self.time))
    }

    /// Whether an item is the present value of its key.
    pub(crate) fn shows(&self, db: u8, key: &[u8], item: Place, deadline: Deadline) -> bool {
        let is_last = || match self.salvaged.get(&(db, key.into())) {
            Some(last) => item.position == *last,
            None => item.position < self.salvaged_from.get(),
        };
        !deadline.has_expired(self.time) && self.keyspace.catalog().is_visible(db, key, item) && is_last()
    }
}

/// The entry's value, if it is an IDEM record.
pub(crate) fn idem_record(entry: EntryRef<'_>) -> Option<IdemRecord<'_>> {
    match entry.value() {
        ValueRef::String(bytes) => IdemRecord::decode_stored(bytes).ok(),
        ValueRef::Hash(_) => None,
    }
}
