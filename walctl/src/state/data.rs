//! A keyspace and its position in the log.

use std::hash::{BuildHasher, RandomState};

use idem_engine::Keyspace;
use idem_engine::digest::{Digest, digest};
use idem_engine::keyspace::{EntryRef, ValueRef};
use idem_protocol::idem::IdemRecord;
use idem_protocol::wal::Record;
use idem_protocol::{ClusterId, HistoryEntry, Lsn, UnixMs};

use crate::log::{Entry, Part};

/// Expired entries are freed during replay, so that memory follows the live keys and not the log's length.
const CLEANUP_INTERVAL_RECORDS: u64 = 256;
const CLEANUP_BUDGET: usize = 8192;

pub(crate) struct State {
    /// May still contain expired entries.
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
    records: u64,
}

impl State {
    /// The empty state at lsn 0.
    pub(crate) fn new() -> State {
        // Clients choose the keys. A random seed prevents deliberate hash collisions.
        let seed = [0, 1, 2, 3].map(|index| RandomState::new().hash_one(index));
        State {
            keyspace: Keyspace::new(256, seed),
            lsn: Lsn::ZERO,
            time: UnixMs::ZERO,
            last_crc: 0,
            history: Vec::new(),
            cluster: None,
            records: 0,
        }
    }

    pub(crate) fn apply(&mut self, entry: &Entry<'_>) {
        self.apply_if(entry, |_, _| true);
    }

    /// Advances past `entry` and applies the parts that `accept` selects. `accept` sees the state before each part.
    pub(crate) fn apply_if(&mut self, entry: &Entry<'_>, mut accept: impl FnMut(&State, &Part<'_>) -> bool) {
        let raw = &entry.raw;
        self.time = self.time.max(raw.time);
        for part in entry.parts() {
            if accept(self, &part) {
                self.keyspace.apply(raw.time, part.db, &part.record);
            }
        }
        if let Record::EpochStart { epoch, node, .. } = entry.record {
            self.history.push(HistoryEntry {
                epoch,
                node,
                first_lsn: raw.lsn,
            });
        }
        (self.lsn, self.last_crc) = (raw.end(), raw.crc);
        self.records += 1;
        if self.records.is_multiple_of(CLEANUP_INTERVAL_RECORDS) {
            self.keyspace.maintain(raw.time, CLEANUP_BUDGET);
            self.keyspace.remove_expired(raw.time, CLEANUP_BUDGET);
        }
    }

    /// The entry for `key`, unless it has expired.
    pub(crate) fn get(&self, db: u8, key: &[u8]) -> Option<EntryRef<'_>> {
        self.keyspace
            .get(db, key)
            .filter(|entry| !entry.deadline().has_expired(self.time))
    }

    /// All unexpired entries with their databases, in no particular order.
    pub(crate) fn live(&self) -> impl Iterator<Item = (u8, EntryRef<'_>)> {
        self.keyspace
            .iter()
            .filter(|(_, entry)| !entry.deadline().has_expired(self.time))
    }

    pub(crate) fn digest(&self) -> Digest {
        digest(&self.keyspace, self.time)
    }
}

/// The entry's value, if it is an IDEM record.
pub(crate) fn idem_record(entry: EntryRef<'_>) -> Option<IdemRecord<'_>> {
    match entry.value() {
        ValueRef::String(bytes) => IdemRecord::decode_stored(bytes).ok(),
        ValueRef::Hash(_) => None,
    }
}
