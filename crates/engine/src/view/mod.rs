//! A command's read access to the keyspace.
//!
//! Every read records the lsn of the change that it observes. The node returns the highest one with the reply, so a
//! command cannot reveal data ahead of the disk by mistake.
//!
//! A key that needs the disk, or that the disk cannot supply, looks absent to the command. The view notes that, and
//! [`decide`](crate::decide::decide) then discards the decision. One pass thus finds all reads of a command.

mod found;
mod scan;

use idem_protocol::command::errors::{self, Text};
use idem_protocol::horizon::Horizon;
use idem_protocol::idem::IdemRecord;
use idem_protocol::results::Read;
use idem_protocol::slot::slot;
use idem_protocol::wal::PackedHash;
use idem_protocol::{Deadline, Lsn, UnixMs};

use self::found::UNREADABLE;
pub(crate) use self::found::{Content, Found};
use crate::barrier::Barrier;
use crate::counters::Lookups;
use crate::keyspace::{Keyspace, PendingPart};
use crate::prefixes::{KeyPrefix, PendingCounts};
use crate::results::Lookup;
use crate::session::Session;
use crate::sliding::SlidingGroup;
use crate::transaction::watch::{Watch, WatchedKey};

/// The parts of a node that a [`View`] reads.
#[derive(Clone)]
pub(crate) struct State<'k> {
    pub(crate) keyspace: &'k Keyspace,
    pub(crate) barrier: &'k Barrier,
    pub(crate) session: &'k Session,
    pub(crate) bulk_bytes_max: usize,
    pub(crate) ttl_ms_max: u64,
    pub(crate) sliding_bytes_max: u64,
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
    pub(crate) follows_write: bool,
    /// An earlier command of the same transaction has removed this command's key with DEL or UNLINK.
    pub(crate) follows_deletion: bool,
    dependency: Dependency,
    /// `None` while lookups are not counted.
    lookups: Option<Lookups>,
    /// The reads that the session lacks.
    pub(crate) wanted: Vec<Read>,
    /// The error of a read that has failed.
    pub(crate) failure: Option<&'static str>,
    /// A lookup has found an item, so an edit needs a tombstone.
    pub(crate) has_seen_item: bool,
}

impl<'k> View<'k> {
    pub(crate) fn new(state: State<'k>, now: UnixMs) -> Self {
        View {
            state,
            now,
            follows_write: false,
            follows_deletion: false,
            dependency: Dependency::default(),
            lookups: None,
            wanted: Vec::new(),
            failure: None,
            has_seen_item: false,
        }
    }

    /// The decision's time, which its record carries. It is never before the log time.
    pub(crate) const fn now(&self) -> UnixMs {
        self.now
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

    pub(crate) fn lookups(&self) -> Lookups {
        self.lookups.unwrap_or_default()
    }

    /// The key's entry, unless it is missing or expired.
    #[inline]
    pub(crate) fn live(&mut self, db: u8, key: &[u8]) -> Option<Found<'k>> {
        self.live_hashed(db, key).0
    }

    /// Like [`View::live`], and also returns the key's seeded hash.
    #[inline(always)]
    pub(crate) fn live_hashed(&mut self, db: u8, key: &[u8]) -> (Option<Found<'k>>, u64) {
        let keyspace = self.state.keyspace;
        let hash = keyspace.key_hash(key);
        self.depend_on(self.state.barrier.of_key(db, hash));
        let entry = self.find(db, hash, key);
        self.has_seen_item |= entry.is_some_and(|entry| entry.item.is_some());
        if let Some(lookups) = &mut self.lookups {
            lookups.hits += u32::from(entry.is_some());
            lookups.misses += u32::from(entry.is_none());
        }
        (entry, hash)
    }

    #[inline(always)]
    fn find(&mut self, db: u8, hash: u64, key: &[u8]) -> Option<Found<'k>> {
        match self.state.keyspace.get_hashed(db, hash, key) {
            Some(entry) => (!self.is_expired(entry.deadline())).then(|| entry.into()),
            None => self.in_files(db, key),
        }
    }

    /// The key's live item in the indexed files.
    #[inline]
    pub(crate) fn in_files(&mut self, db: u8, key: &[u8]) -> Option<Found<'k>> {
        match self
            .state
            .keyspace
            .catalog()
            .look_up(db, key, &self.state.session.loads, self.now)
        {
            Lookup::Miss => {}
            Lookup::Found(item) => return Some(item.into()),
            Lookup::Expired(deadline) => self.depend_on_time(deadline.get()),
            Lookup::Doubt => self.failure = Some(UNREADABLE),
            Lookup::Wanted(read) => self.wanted.push(read),
        }
        None
    }

    /// Like [`View::live`], for a state that the reply does not reveal. It adds no dependency.
    pub(crate) fn peek(&mut self, db: u8, key: &[u8]) -> Option<Found<'k>> {
        let dependency = self.dependency;
        let found = self.find(db, self.state.keyspace.key_hash(key), key);
        self.dependency = dependency;
        found
    }

    /// Captures a key's state for WATCH.
    pub(crate) fn watch(&mut self, db: u8, key: &[u8]) -> (WatchedKey, Watch) {
        let deadline = self.peek(db, key).map(|found| found.deadline);
        // A failed WATCH would leave a pipelined transaction unguarded. A doubtful key counts as existing instead.
        let is_doubtful = self.failure.take().is_some();
        let deadline = deadline.or(is_doubtful.then_some(Deadline::NONE));
        let since = self.state.barrier.marks().appended();
        ((db, self.state.keyspace.key_hash(key)), Watch { since, deadline })
    }

    /// The key's string, or WRONGTYPE.
    pub(crate) fn string(&mut self, db: u8, key: &[u8]) -> Result<Option<&'k [u8]>, Text> {
        self.live(db, key).map(|found| found.value.string()).transpose()
    }

    /// The key's hash and deadline, or WRONGTYPE.
    pub(crate) fn hash(&mut self, db: u8, key: &[u8]) -> Result<Option<(PackedHash<'k>, Deadline)>, Text> {
        match self.live(db, key).map(|found| (found.value, found.deadline)) {
            None => Ok(None),
            Some((Content::Hash(hash), deadline)) => Ok(Some((hash, deadline))),
            Some(_) => Err(errors::wrong_type()),
        }
    }

    /// The key's IDEM record and deadline. A malformed record is WRONGTYPE, even if its deadline is missing too.
    #[inline(always)]
    pub(crate) fn idem(&mut self, db: u8, key: &[u8]) -> Result<Option<(IdemRecord<'k>, Deadline)>, Text> {
        self.live(db, key).map(idem_of).transpose()
    }

    /// Like [`View::idem`], but an item gives `None`, so its value is not needed.
    pub(crate) fn pending(&mut self, db: u8, key: &[u8]) -> Result<Option<(IdemRecord<'k>, Deadline)>, Text> {
        self.live(db, key)
            .filter(|found| found.item.is_none())
            .map(idem_of)
            .transpose()
    }

    /// The pending records of one partition. The caller must skip those for which [`View::is_expired`] is true.
    pub(crate) fn pending_part(&mut self, db: u8, from: u64) -> PendingPart<'k> {
        self.depend_on_everything();
        self.state.keyspace.pending_part(db, from)
    }

    /// The key's prefix and its counts, if it has a limit.
    #[inline]
    pub(crate) fn limited_prefix(&mut self, key: &[u8]) -> Option<(&'k KeyPrefix, PendingCounts)> {
        let keyspace = self.state.keyspace;
        let index = keyspace.prefixes().index_of(key)?;
        let prefix = &keyspace.prefixes().list()[index];
        prefix.pending_max?;
        self.depend_on_everything();
        Some((prefix, keyspace.pending_of_prefix(index)))
    }

    /// The limit of the sliding records in bytes, if it refuses a further record of `group`.
    pub(crate) fn sliding_limit_of(&mut self, db: u8, group: SlidingGroup<'_>) -> Option<u64> {
        self.depend_on_everything();
        let (keyspace, limit_bytes) = (self.state.keyspace, self.state.sliding_bytes_max);
        let own_bytes = keyspace.sliding_bytes_of(db, group);
        (keyspace.sliding_usage().refuses(own_bytes, limit_bytes)).then_some(limit_bytes)
    }

    /// A number that differs between two servers whose keys have a different order.
    pub(crate) fn order_id(&self) -> u64 {
        self.state.keyspace.key_hash(b"")
    }

    /// The number of entries in a database. As in Redis, it includes expired entries that are still in memory or in a live file.
    pub(crate) fn len(&mut self, db: u8) -> u64 {
        self.depend_on_everything();
        self.state.keyspace.owned_len(db)
    }

    /// Whether a database has IDEM records, including expired ones that are not removed yet.
    pub(crate) fn has_idem_records(&mut self, db: u8) -> bool {
        self.depend_on_everything();
        self.state.keyspace.idem_records_in(db) > 0
    }

    /// The time before which the log may be incomplete.
    pub(crate) fn horizon(&mut self) -> Option<Horizon> {
        self.depend_on_everything();
        self.state.keyspace.horizon()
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

    /// Makes the reply wait for a record at or after `time_ms`, which must have passed. `barrier/times.rs` has the reason.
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
fn idem_of(found: Found<'_>) -> Result<(IdemRecord<'_>, Deadline), Text> {
    let record = IdemRecord::decode_stored(found.value.string()?).map_err(|_| errors::wrong_type())?;
    if found.deadline.is_none() {
        return Err("ERR the record has no deadline, for example after PERSIST; set one with PEXPIRE".into());
    }
    Ok((record, found.deadline))
}
