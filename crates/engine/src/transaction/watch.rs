//! `WATCH`: detects changes to keys between WATCH and EXEC.
//!
//! Keys are identified by their keyed 64-bit hash. A collision only causes an unnecessary abort.
//!
//! A watched key counts as changed when:
//! * a record names it, even if the value stays the same;
//! * it existed at WATCH and its database is flushed;
//! * it existed at WATCH and expires. Expiry writes no record, so EXEC checks the deadline;
//! * the shard loses any slot. The key may be in that slot, and change on another shard.

use std::collections::BTreeMap;

use idem_protocol::shard::Ownership;
use idem_protocol::wal::Record;
use idem_protocol::{Deadline, Lsn};

use crate::keyspace::Keyspace;

/// Maximum watched keys per connection.
pub(crate) const WATCHED_MAX: usize = 1 << 16;

/// Approximate memory per watched key, in the session and the table together.
const WATCH_BYTES: usize = 128;

/// A watched key: its database and its hash.
pub(crate) type WatchedKey = (u8, u64);

/// The state of a key at WATCH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Watch {
    /// The appended lsn at WATCH.
    pub(crate) since: Lsn,
    /// The key's deadline, or `None` if the key did not exist.
    pub(crate) deadline: Option<Deadline>,
}

/// The keys that one session watches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Watched {
    keys: BTreeMap<WatchedKey, Watch>,
    /// A WATCH was refused, so the next EXEC cannot know whether its key has changed.
    pub(crate) is_incomplete: bool,
}

impl Watched {
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// The deadlines of the keys that existed at WATCH.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Deadline> {
        self.keys.values().filter_map(|watch| watch.deadline)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.keys.len() * WATCH_BYTES
    }
}

/// The watched keys of all sessions.
#[derive(Debug, Default)]
pub(crate) struct WatchTable {
    keys: BTreeMap<WatchedKey, Watchers>,
    /// The lsn of each database's last FLUSHDB.
    flushed: BTreeMap<u8, Lsn>,
    all_flushed: Lsn,
    slots_lost: Lsn,
}

#[derive(Debug, Default)]
struct Watchers {
    count: usize,
    /// The lsn of the last change while the key was watched.
    changed: Lsn,
}

impl WatchTable {
    /// Adds a watch. Watching a key again keeps the first watch.
    pub(crate) fn add(&mut self, session: &mut Watched, key: WatchedKey, watch: Watch) {
        if session.keys.contains_key(&key) {
            return;
        }
        session.keys.insert(key, watch);
        self.keys.entry(key).or_default().count += 1;
    }

    /// Removes all watches of a session.
    pub(crate) fn remove(&mut self, session: &mut Watched) {
        for (key, _) in std::mem::take(session).keys {
            if let Some(watchers) = self.keys.get_mut(&key) {
                watchers.count -= 1;
                if watchers.count == 0 {
                    self.keys.remove(&key);
                }
            }
        }
        if self.keys.is_empty() {
            *self = WatchTable::default();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Records the changes of the record that ends at `end`.
    pub(crate) fn note(&mut self, keyspace: &Keyspace, db: u8, record: &Record<'_>, end: Lsn) {
        match record {
            Record::StringPut { key, .. }
            | Record::Delete { key, .. }
            | Record::DeadlinePut { key, .. }
            | Record::HashPut { key, .. }
            | Record::IdempotencyPut { key, .. } => {
                if let Some(watchers) = self.keys.get_mut(&(db, keyspace.key_hash(key))) {
                    watchers.changed = end;
                }
            }
            Record::FlushDb => _ = self.flushed.insert(db, end),
            Record::FlushAll => self.all_flushed = end,
            Record::Transaction { records } => {
                records
                    .iter()
                    .for_each(|(db, record)| self.note(keyspace, db, &record, end));
            }
            Record::Ownership { body } => {
                let owned = Ownership::decode(body).map(|new| new.owned).unwrap_or_default();
                if keyspace
                    .ownership()
                    .is_some_and(|old| !old.owned.without(&owned).is_empty())
                {
                    self.slots_lost = end;
                }
            }
            Record::Tombstone { .. }
            | Record::Seal { .. }
            | Record::DropFile { .. }
            | Record::EpochStart { .. }
            | Record::Horizon(_)
            | Record::Clock => {}
        }
    }

    /// Whether a record changed one of the session's keys since it was watched.
    pub(crate) fn has_changed(&self, session: &Watched) -> bool {
        session.is_incomplete
            || session.keys.iter().any(|(key, watch)| {
                let changed = self.keys.get(key).map_or(Lsn::ZERO, |watchers| watchers.changed);
                let flush = self.flushed.get(&key.0).copied().unwrap_or(Lsn::ZERO);
                let flushed = watch.deadline.is_some() && flush.max(self.all_flushed) > watch.since;
                changed.max(self.slots_lost) > watch.since || flushed
            })
    }
}
