//! A command's read access to the keyspace.
//!
//! Every read records the lsn of the change that it observes. The node returns the highest one with the reply, so a
//! command cannot reveal data ahead of the disk by mistake.

use idem_protocol::command::errors::{self, Text};
use idem_protocol::idem::IdemRecord;
use idem_protocol::results::Reference;
use idem_protocol::slot::slot;
use idem_protocol::{Deadline, Lsn, UnixMs};

use crate::barrier::Barrier;
use crate::counters::Lookups;
use crate::keyspace::{EntryRef, HashValue, Keyspace, PendingPart, ValueRef};
use crate::results::Stop;
use crate::session::Session;
use crate::transaction::watch::{Watch, WatchedKey};

/// The parts of a node that a [`View`] reads.
#[derive(Clone)]
pub(crate) struct State<'k> {
    pub(crate) keyspace: &'k Keyspace,
    pub(crate) barrier: &'k Barrier,
    pub(crate) session: &'k Session,
    pub(crate) bulk_bytes_max: usize,
    pub(crate) ttl_ms_max: u64,
}

/// What the log must contain before a reply may be sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Dependency {
    /// The newest change that was read, or zero without reads.
    pub(crate) lsn: Lsn,
    /// The reply reveals an expiry or the end of a hold after the log time. A record must advance the log time.
    pub(crate) needs_clock: bool,
    /// That record ends a hold. It may use the space for completions, because each hold needs at most one.
    pub(crate) ends_hold: bool,
}

impl Dependency {
    pub(crate) fn merge(&mut self, other: Dependency) {
        self.lsn = self.lsn.max(other.lsn);
        self.needs_clock |= other.needs_clock;
        self.ends_hold |= other.ends_hold;
    }
}

/// The keyspace at one instant, without its expired entries.
#[derive(Clone)]
pub(crate) struct View<'k> {
    state: State<'k>,
    now: UnixMs,
    /// An earlier command of the same transaction has written, so the log will reach `now`.
    follows_write: bool,
    dependency: Dependency,
    /// `None` while lookups are not counted.
    lookups: Option<Lookups>,
}

impl<'k> View<'k> {
    pub(crate) fn new(state: State<'k>, now: UnixMs) -> Self {
        View {
            state,
            now,
            follows_write: false,
            dependency: Dependency::default(),
            lookups: None,
        }
    }

    /// The decision's time, which its record carries. It is never before the log time.
    pub(crate) const fn now(&self) -> UnixMs {
        self.now
    }

    /// Tells the view whether the running transaction has applied a record, which the log does not have yet.
    pub(crate) fn set_follows_write(&mut self, follows_write: bool) {
        self.follows_write = follows_write;
    }

    /// The time of the newest record. The reply waits for that record.
    pub(crate) fn log_time(&mut self) -> UnixMs {
        self.depend_on_everything();
        if self.follows_write {
            self.now
        } else {
            self.state.barrier.log_time()
        }
    }

    /// The version of the key's slot, or 0 without shards.
    pub(crate) fn slot_version(&self, key: &[u8]) -> u64 {
        let ownership = self.state.keyspace.ownership();
        ownership.map_or(0, |ownership| ownership.layout.slots.get(slot(key)).version)
    }

    pub(crate) const fn session(&self) -> &'k Session {
        self.state.session
    }

    /// `proto-max-bulk-len` in bytes.
    pub(crate) const fn bulk_bytes_max(&self) -> usize {
        self.state.bulk_bytes_max
    }

    /// `idem-max-ttl-ms`.
    pub(crate) const fn ttl_ms_max(&self) -> u64 {
        self.state.ttl_ms_max
    }

    pub(crate) fn databases(&self) -> u16 {
        self.state.keyspace.databases()
    }

    /// The dependency of all reads so far.
    pub(crate) const fn dependency(&self) -> Dependency {
        self.dependency
    }

    /// Counts the following lookups as keyspace hits and misses.
    pub(crate) fn count_lookups(&mut self) {
        self.lookups = Some(Lookups::default());
    }

    /// The counted lookups.
    pub(crate) fn lookups(&self) -> Lookups {
        self.lookups.unwrap_or_default()
    }

    /// The key's entry, unless it is missing or expired.
    #[inline]
    pub(crate) fn live(&mut self, db: u8, key: &[u8]) -> Option<EntryRef<'k>> {
        self.live_hashed(db, key).0
    }

    /// Like [`View::live`], and also returns the key's seeded hash.
    #[inline(always)]
    pub(crate) fn live_hashed(&mut self, db: u8, key: &[u8]) -> (Option<EntryRef<'k>>, u64) {
        let keyspace = self.state.keyspace;
        let hash = keyspace.key_hash(key);
        self.depend_on(self.state.barrier.of_key(db, hash));
        let entry = keyspace.get_hashed(db, hash, key);
        let entry = entry.filter(|entry| !self.is_expired(entry.deadline()));
        if let Some(lookups) = &mut self.lookups {
            lookups.hits += u32::from(entry.is_some());
            lookups.misses += u32::from(entry.is_none());
        }
        (entry, hash)
    }

    /// Captures a key's state for WATCH. This adds no dependency, because the reply does not reveal the state.
    pub(crate) fn watch(&self, db: u8, key: &[u8]) -> (WatchedKey, Watch) {
        let keyspace = self.state.keyspace;
        let deadline = keyspace.get(db, key).map(|entry| entry.deadline());
        let watch = Watch {
            since: self.state.barrier.marks().appended(),
            deadline: deadline.filter(|deadline| !deadline.has_expired(self.now)),
        };
        ((db, keyspace.key_hash(key)), watch)
    }

    /// The key's string, or WRONGTYPE.
    pub(crate) fn string(&mut self, db: u8, key: &[u8]) -> Result<Option<&'k [u8]>, Stop> {
        match self.live(db, key).map(|entry| entry.value()) {
            None => Ok(None),
            Some(ValueRef::String(bytes)) => Ok(Some(bytes)),
            Some(ValueRef::Spilled(reference)) => self.loaded(reference).map(Some),
            Some(ValueRef::Hash(_)) => Err(errors::wrong_type().into()),
        }
    }

    /// The length of the key's string, 0 if it is missing, or WRONGTYPE. It needs no load.
    pub(crate) fn string_len(&mut self, db: u8, key: &[u8]) -> Result<usize, Text> {
        match self.live(db, key).map(|entry| entry.value()) {
            None => Ok(0),
            Some(ValueRef::String(bytes)) => Ok(bytes.len()),
            Some(ValueRef::Spilled(reference)) => Ok(reference.value_bytes as usize),
            Some(ValueRef::Hash(_)) => Err(errors::wrong_type()),
        }
    }

    /// The bytes of a spilled record. See [`Loads::get`](crate::results::Loads::get) for the errors.
    #[cold]
    pub(crate) fn loaded(&self, reference: Reference) -> Result<&'k [u8], Stop> {
        self.state.session.loads.get(reference)
    }

    /// The key's hash and deadline, or WRONGTYPE.
    pub(crate) fn hash(&mut self, db: u8, key: &[u8]) -> Result<Option<(&'k HashValue, Deadline)>, Text> {
        match self.live(db, key).map(|entry| (entry.value(), entry.deadline())) {
            None => Ok(None),
            Some((ValueRef::Hash(hash), deadline)) => Ok(Some((hash, deadline))),
            Some((ValueRef::String(_) | ValueRef::Spilled(_), _)) => Err(errors::wrong_type()),
        }
    }

    /// The key's IDEM record and deadline. A malformed record is WRONGTYPE, even if its deadline is missing too.
    #[inline(always)]
    pub(crate) fn idem(&mut self, db: u8, key: &[u8]) -> Result<Option<(IdemRecord<'k>, Deadline)>, Stop> {
        self.live(db, key).map(|entry| self.idem_of(entry)).transpose()
    }

    /// Like [`View::idem`], but a spilled record gives `None` and needs no load. Such a record is never pending.
    pub(crate) fn idem_in_memory(
        &mut self,
        db: u8,
        key: &[u8],
    ) -> Result<Option<(IdemRecord<'k>, Deadline)>, Stop> {
        match self.live(db, key) {
            Some(entry) if entry.reference().is_some() => Ok(idem_deadline(entry).map(|_| None)?),
            entry => entry.map(|entry| self.idem_of(entry)).transpose(),
        }
    }

    #[inline(always)]
    fn idem_of(&self, entry: EntryRef<'k>) -> Result<(IdemRecord<'k>, Deadline), Stop> {
        let bytes = match entry.value() {
            ValueRef::String(bytes) => bytes,
            ValueRef::Spilled(reference) => self.loaded(reference)?,
            ValueRef::Hash(_) => return Err(errors::wrong_type().into()),
        };
        let record = IdemRecord::decode_stored(bytes).map_err(|_| errors::wrong_type())?;
        Ok((record, idem_deadline(entry)?))
    }

    /// Visits the live entries of one scan step. Returns the next cursor, or 0 at the end.
    pub(crate) fn scan(
        &mut self,
        db: u8,
        cursor: u64,
        count: usize,
        visit: &mut dyn FnMut(EntryRef<'k>),
    ) -> u64 {
        self.depend_on_everything();
        let keyspace = self.state.keyspace;
        keyspace.scan(db, cursor, count, &mut |entry| {
            if !keyspace.is_foreign(entry.key()) && !self.is_expired(entry.deadline()) {
                visit(entry);
            }
        })
    }

    /// The pending records of one partition. The caller must skip those for which [`View::is_expired`] is true.
    pub(crate) fn pending_part(&mut self, db: u8, from: u64) -> PendingPart<'k> {
        self.depend_on_everything();
        self.state.keyspace.pending_part(db, from)
    }

    /// The number of entries in a database. As in Redis, it includes expired entries that are still in memory.
    pub(crate) fn len(&mut self, db: u8) -> u64 {
        self.depend_on_everything();
        self.state.keyspace.owned_len(db)
    }

    pub(crate) fn is_shard(&self) -> bool {
        self.state.keyspace.is_shard()
    }

    /// Whether a flush would remove foreign keys that the shard must keep.
    pub(crate) fn needs_foreign_keys(&mut self) -> bool {
        self.depend_on_everything();
        self.state.keyspace.needs_foreign_keys()
    }

    /// Whether `deadline` has passed. If so, the reply depends on a record whose time proves it.
    pub(crate) fn is_expired(&mut self, deadline: Deadline) -> bool {
        if !deadline.has_expired(self.now) {
            return false;
        }
        self.depend_on_time(deadline.get());
        true
    }

    /// Makes the reply wait for a record that proves the end of a hold at `time_ms`.
    pub(crate) fn depend_on_hold_end(&mut self, time_ms: u64) {
        self.depend_on_time(time_ms);
        self.dependency.ends_hold |= time_ms > self.state.barrier.log_time().get();
    }

    /// Makes the reply wait for a record at or after `time_ms`, which must have passed. Without that record, a restart
    /// with an earlier wall clock could take the reply back.
    fn depend_on_time(&mut self, time_ms: u64) {
        if time_ms <= self.state.barrier.log_time().get() {
            self.depend_on(self.state.barrier.of_time(time_ms));
        } else {
            self.dependency.needs_clock = true;
        }
    }

    /// Makes the reply wait for all appended records.
    pub(crate) fn depend_on_everything(&mut self) {
        self.depend_on(self.state.barrier.marks().appended());
    }

    pub(crate) fn add_dependency(&mut self, dependency: Dependency) {
        self.dependency.merge(dependency);
    }

    fn depend_on(&mut self, lsn: Lsn) {
        self.dependency.lsn = self.dependency.lsn.max(lsn);
    }
}

#[inline(always)]
fn idem_deadline(entry: EntryRef<'_>) -> Result<Deadline, Text> {
    Some(entry.deadline())
        .filter(|deadline| deadline.is_some())
        .ok_or("ERR the record has no deadline, for example after PERSIST; set one with PEXPIRE".into())
}
