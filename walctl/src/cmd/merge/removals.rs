//! Notes, during a replay, each record that a command has removed, overwritten or made to expire earlier.
//!
//! A result is an item that never changes. Each edit of its key hides it with a Tombstone, and the next part of that
//! transaction shows what has taken its place. A pending record has no item, so the replay's table must supply it.

use std::collections::BTreeMap;
use std::ops::Range;

use idem_engine::keyspace::EntryRef;
use idem_protocol::horizon::HorizonCause;
use idem_protocol::idem::{IdemRecord, merge};
use idem_protocol::results::Place;
use idem_protocol::wal::{DeleteReason, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};

use crate::read::log::{Entry, Part};
use crate::read::state::{State, idem_record};

/// The removals from some time on.
pub(super) struct Removals {
    prefix: Box<[u8]>,
    pub(super) since: UnixMs,
    /// The replay has read a record from before `since`, so it has missed no removal.
    pub(super) began_earlier: bool,
    /// A command has deleted a key or set its deadline, and the table lacks that key. Without a base, it may be a pending record.
    has_hit_unknown_key: bool,
    /// The edits that have hidden an item, by its position.
    pub(super) edits: BTreeMap<u64, Edit>,
    /// The item that the preceding Tombstone has hidden.
    last_hidden: Option<Place>,
    /// The items that COMPLETE has written with the deadline of a shortened pending record, by their positions.
    pub(super) heirs: BTreeMap<u64, Heir>,
    flushes: Vec<Flush>,
    /// The lsn and the time of each record with a flush that has removed operations.
    pub(super) lossy_flushes: Vec<(Lsn, UnixMs)>,
    /// The position of the last record that a merge has stored.
    pub(super) last_merged: Option<Lsn>,
    pub(super) pending: BTreeMap<AttemptName, RemovedPending>,
}

pub(super) struct Edit {
    pub(super) time: UnixMs,
    /// The deadline of the result that has replaced the item, if one has. Only the item shows whether that deadline is
    /// earlier, because a compaction logs the same records as an EXPIRE.
    pub(super) new_deadline: Option<Deadline>,
    /// The database and the key, if no result has replaced the item.
    pub(super) deleted_key: Option<(u8, Box<[u8]>)>,
}

pub(super) struct Heir {
    pub(super) time: UnixMs,
    /// The deadline that the pending record had before.
    promised: Deadline,
}

struct Flush {
    position: u64,
    time: UnixMs,
    /// `None` for all databases.
    db: Option<u8>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AttemptName {
    pub(super) db: u8,
    pub(super) key: Box<[u8]>,
    owner: Box<[u8]>,
}

pub(super) struct RemovedPending {
    pub(super) packed: Vec<u8>,
    pub(super) deadline: Deadline,
    pub(super) time: UnixMs,
    pub(super) fate: Fate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Flushed,
    Deleted,
    /// The record has an earlier deadline, so its worker may still complete or abort it.
    Shortened,
}

impl Removals {
    pub(super) fn new(prefix: &[u8], since: UnixMs) -> Removals {
        Removals {
            prefix: prefix.into(),
            since,
            began_earlier: false,
            has_hit_unknown_key: false,
            edits: BTreeMap::new(),
            last_hidden: None,
            heirs: BTreeMap::new(),
            flushes: Vec::new(),
            lossy_flushes: Vec::new(),
            last_merged: None,
            pending: BTreeMap::new(),
        }
    }

    pub(super) fn are_certainly_none(&self) -> bool {
        self.began_earlier && self.flushes.is_empty() && self.edits.is_empty() && !self.has_hit_unknown_key
    }

    /// The time at which a command for its key has taken some life from an item with this `deadline`.
    pub(super) fn edited_at(&self, item: Place, deadline: Deadline) -> Option<UnixMs> {
        let edit = self.edits.get(&item.position);
        let loss = edit.filter(|edit| edit.new_deadline.is_none_or(|new| new < deadline));
        let heir = self.heirs.get(&item.position);
        loss.map(|edit| edit.time).or(heir.map(|heir| heir.time))
    }

    /// The time of the first flush of the item's database after the item.
    pub(super) fn flushed_at(&self, db: u8, item: Place) -> Option<UnixMs> {
        let is_hit =
            |flush: &&Flush| flush.position > item.position && flush.db.is_none_or(|flushed| flushed == db);
        self.flushes.iter().find(is_hit).map(|flush| flush.time)
    }

    /// The deadline that an item would have if no command had shortened the life of its pending record.
    pub(super) fn promised_deadline(&self, item: Place) -> Option<Deadline> {
        self.heirs.get(&item.position).map(|heir| heir.promised)
    }

    pub(super) fn may_affect(&self, positions: Range<u64>) -> bool {
        self.flushes
            .last()
            .is_some_and(|flush| flush.position > positions.start)
            || self.edits.range(positions.clone()).next().is_some()
            || self.heirs.range(positions).next().is_some()
    }

    pub(super) fn note_flush(&mut self, entry: &Entry<'_>) {
        if is_lossy_flush(entry) {
            self.lossy_flushes.push((entry.raw.lsn, entry.raw.time));
        }
    }

    /// Notes what `part` is about to remove from `state`.
    pub(super) fn note(&mut self, state: &State, part: &Part<'_>, position: Lsn) {
        let hidden = self.last_hidden.take();
        if matches!(part.record, Record::IdempotencyPut { is_merged: true, .. }) {
            self.last_merged = Some(position);
        }

        if part.key().is_some_and(|key| !key.starts_with(&self.prefix)) {
            return;
        }
        match (part.record, hidden) {
            (Record::Tombstone { item, .. }, _) => self.last_hidden = Some(item),
            (Record::Delete { reason, .. }, _) if reason != DeleteReason::Command => {}
            (_, Some(item)) => {
                let edit = Edit {
                    time: state.time,
                    new_deadline: part.item().map(|(_, deadline, _)| deadline),
                    deleted_key: part
                        .key()
                        .filter(|_| part.item().is_none())
                        .map(|key| (part.db, key.into())),
                };
                self.edits.insert(item.position, edit);
            }
            (Record::Delete { key, .. } | Record::DeadlinePut { key, .. }, None)
                if state.get(part.db, key).is_none() =>
            {
                self.has_hit_unknown_key = true;
            }
            (Record::Delete { key, .. } | Record::StringPut { key, .. }, None) => {
                if let Some(entry) = state.get(part.db, key) {
                    self.note_pending(part.db, entry, state.time, Fate::Deleted);
                }
            }
            (Record::DeadlinePut { key, deadline }, None) => {
                // A missing deadline is the lowest, and IDEM refuses such a record.
                if let Some(entry) = state
                    .get(part.db, key)
                    .filter(|entry| deadline < entry.deadline())
                {
                    self.note_pending(part.db, entry, state.time, Fate::Shortened);
                }
            }
            (Record::IdempotencyPut { record, .. }, None)
                if !record.state.is_pending() && !self.pending.is_empty() =>
            {
                self.note_end(part, record.owner, position);
            }
            (Record::FlushDb | Record::FlushAll, None) => {
                for (db, entry) in state.live().filter(|(db, _)| part.changes_db(*db)) {
                    self.note_pending(db, entry, state.time, Fate::Flushed);
                }
                self.flushes.push(Flush {
                    position: position.get(),
                    time: state.time,
                    db: part.single_db(),
                });
            }
            _ => {}
        }
    }

    fn note_pending(&mut self, db: u8, entry: EntryRef<'_>, time: UnixMs, fate: Fate) {
        let Some(record) = idem_record(entry).filter(|_| is_offered_pending(entry)) else {
            return;
        };
        let mut packed = Vec::new();
        record.encode(&mut packed);
        let name = AttemptName {
            db,
            key: entry.key().into(),
            owner: record.owner.into(),
        };
        // Several commands can hit one attempt, and the table even keeps a flushed record.
        let removed = self.pending.entry(name).or_insert(RemovedPending {
            packed,
            deadline: entry.deadline(),
            time,
            fate,
        });
        removed.deadline = removed.deadline.max(entry.deadline());
    }

    /// A COMPLETE or an ABORT ends an attempt, so its shortened pending record must not return.
    fn note_end(&mut self, part: &Part<'_>, owner: &[u8], position: Lsn) {
        let name = AttemptName {
            db: part.db,
            key: part.key().unwrap_or_default().into(),
            owner: owner.into(),
        };
        let Some(removed) = self
            .pending
            .get(&name)
            .filter(|removed| removed.fate == Fate::Shortened)
        else {
            return;
        };
        // The result of a kept record gets a new deadline.
        let is_kept = IdemRecord::decode(&removed.packed).is_ok_and(|record| record.state.kept().is_some());
        let is_inherited = |deadline| deadline < removed.deadline && !is_kept;
        if part.item().is_some_and(|(_, deadline, _)| is_inherited(deadline)) {
            let heir = Heir {
                time: removed.time,
                promised: removed.deadline,
            };
            self.heirs.insert(position.get(), heir);
        }
        self.pending.remove(&name);
    }
}

/// Whether `entry` has a flush that sets the horizon, which it does only if it removes an operation.
pub(super) fn is_lossy_flush(entry: &Entry<'_>) -> bool {
    let is_flush = |part: Part<'_>| matches!(part.record, Record::FlushDb | Record::FlushAll);
    let is_horizon = |part: Part<'_>| matches!(part.record, Record::Horizon(Some(horizon)) if horizon.cause == HorizonCause::Flush);
    entry.parts().any(is_flush) && entry.parts().any(is_horizon)
}

pub(super) fn is_offered_pending(entry: EntryRef<'_>) -> bool {
    let is_offered = |record: IdemRecord<'_>| record.state.is_pending() && merge::is_offered(record.state);
    entry.deadline().is_some() && idem_record(entry).is_some_and(is_offered)
}
