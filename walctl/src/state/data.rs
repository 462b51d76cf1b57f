//! A keyspace and its position in the log.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use idem_cli::text::Escaped;
use idem_engine::Keyspace;
use idem_engine::digest::{Digest, digest_with};
use idem_engine::keyspace::{EntryRef, ValueRef};
use idem_protocol::idem::IdemRecord;
use idem_protocol::results::{ListedFile, Reference};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::Record;
use idem_protocol::{ClusterId, HistoryEntry, Lsn, UnixMs};

use super::spilled::{Spilled, Stored};
use crate::exit::Result;
use crate::line::Line;
use crate::log::{Entry, Log, Part};
use crate::output::note;
use crate::source::Source;

/// Expired entries are freed during replay, so that memory follows the live keys and not the log's length.
const CLEANUP_INTERVAL_RECORDS: u64 = 256;
const CLEANUP_BUDGET: usize = 8192;

/// The server's default for `result-memory-bytes`. Further results stay in the log.
const RESIDENT_BYTES_MAX: u64 = 256 << 20;

/// A digest, and the results that could not be read for it.
pub(crate) struct Checksum {
    pub(crate) digest: Digest,
    pub(crate) lost: BTreeSet<Reference>,
}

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
    /// The result files of that snapshot.
    pub(crate) files: Vec<ListedFile>,
    spilled: RefCell<Spilled>,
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
            files: Vec::new(),
            spilled: RefCell::new(Spilled::new(source)),
            records: 0,
        }
    }

    /// Records the result files of the snapshot whose items were loaded.
    pub(crate) fn set_files(&mut self, snapshot: Lsn, files: Vec<ListedFile>) {
        (self.files, self.spilled.get_mut().snapshot) = (files, Some(snapshot));
    }

    /// The limit for completed records in memory. Result files show that the server has reached its own, unknown limit.
    pub(crate) fn resident_bytes_max(&self) -> u64 {
        if self.files.is_empty() {
            RESIDENT_BYTES_MAX
        } else {
            0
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
                let is_full = self.keyspace.resident_bytes() >= self.resident_bytes_max();
                let reference = is_full
                    .then(|| self.spilled.get_mut().refer_to(entry, &part))
                    .flatten();
                let item = match (part.record, reference) {
                    (Record::IdempotencyPut { key, deadline, .. }, Some(reference)) => {
                        SnapshotItem::Spilled {
                            key,
                            deadline,
                            reference,
                        }
                    }
                    (record, _) => SnapshotItem::Record(record),
                };
                self.keyspace.load(raw.time, part.db, &item);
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

    /// Like [`State::live`], in the order that reads the spilled records fastest.
    pub(crate) fn live_in_file_order(&self) -> impl Iterator<Item = (u8, EntryRef<'_>)> {
        let spilled = self.keyspace.spilled_in_file_order();
        let in_memory = self.live().filter(|(_, entry)| entry.reference().is_none());
        in_memory.chain(spilled.filter(|(_, entry)| !entry.deadline().has_expired(self.time)))
    }

    /// Whether a running server has removed the snapshot that the state was loaded from.
    pub(crate) fn is_overtaken(&self) -> bool {
        self.spilled.borrow().is_overtaken()
    }

    /// Reads a spilled record. Fails only if a running server has removed its file.
    pub(crate) fn read(&self, db: u8, key: &[u8], reference: Reference) -> Result<Stored> {
        self.spilled.borrow_mut().read(db, key, reference)
    }

    /// Calls `print` with the line for an entry, and reads its value if needed. Returns false if that value is lost.
    pub(crate) fn print(
        &self,
        db: u8,
        entry: EntryRef<'_>,
        values: bool,
        print: impl FnOnce(Line<'_>) -> Result<()>,
    ) -> Result<bool> {
        let (key, deadline) = (entry.key(), entry.deadline());
        let stored = entry
            .reference()
            .map(|reference| self.read(db, key, reference))
            .transpose()?;
        let value = match &stored {
            Some(Ok(bytes)) => ValueRef::String(bytes),
            Some(Err(reason)) => {
                note!("the result of the key {} is lost: {reason}", Escaped(key));
                entry.value()
            }
            None => entry.value(),
        };
        Line::with_value(db, key, deadline, value, values, print)?;
        Ok(!matches!(value, ValueRef::Spilled(_)))
    }

    /// Reads every result.
    pub(crate) fn checksum(&self) -> Result<Checksum> {
        let mut outcome = Ok(BTreeSet::new());
        let digest = digest_with(&self.keyspace, self.time, |db, key, reference| {
            let lost = outcome.as_mut().ok()?;
            match self.read(db, key, reference) {
                Ok(stored) => return stored.inspect_err(|_| _ = lost.insert(reference)).ok(),
                Err(error) => outcome = Err(error),
            }
            None
        });
        outcome.map(|lost| Checksum { digest, lost })
    }

    /// Points the entries of `lost` results to their completions in the log, where `source` still has them.
    pub(crate) fn find_in_log(&mut self, source: &Source, lost: &BTreeSet<Reference>) -> Result<()> {
        let (spilled, mut found) = (self.spilled.get_mut(), BTreeMap::new());
        // Later records have replaced the references of their keys.
        let until = spilled.snapshot.unwrap_or_default();
        let (mut log, mut end) = (Log::open(source, Lsn::ZERO..until)?.salvage(true), Lsn::ZERO);
        while let Some(next) = log.next_record()? {
            // A gap may hide a later operation under the same key, or separate two histories.
            let Ok(entry) = next.inspect_err(|_| found.clear()) else {
                continue;
            };
            if std::mem::replace(&mut end, entry.raw.end()) != entry.raw.lsn {
                found.clear();
            }
            for part in entry.parts() {
                if let Record::IdempotencyPut { key, .. } | Record::StringPut { key, .. } = part.record
                    && let Some(current) = self.keyspace.get(part.db, key)
                    && let Some(reference) = current.reference().filter(|reference| lost.contains(reference))
                    // Such a reference comes from a record after `until`.
                    && !spilled.is_segment(reference.file)
                {
                    let place = spilled.refer_to(&entry, &part);
                    let place = place.filter(|place| place.value_bytes == reference.value_bytes);
                    found.insert((part.db, key.to_vec()), (current.deadline(), place));
                }
            }
        }
        for ((db, key), (deadline, place)) in found.iter().filter(|_| end == until) {
            if let Some(reference) = *place {
                let deadline = *deadline;
                let item = SnapshotItem::Spilled {
                    key,
                    deadline,
                    reference,
                };
                self.keyspace.load(self.time, *db, &item);
            }
        }
        Ok(())
    }
}

/// The entry's value, if it is an IDEM record in memory. Pending records always are.
pub(crate) fn idem_record(entry: EntryRef<'_>) -> Option<IdemRecord<'_>> {
    match entry.value() {
        ValueRef::String(bytes) => IdemRecord::decode_stored(bytes).ok(),
        ValueRef::Hash(_) | ValueRef::Spilled(_) => None,
    }
}
