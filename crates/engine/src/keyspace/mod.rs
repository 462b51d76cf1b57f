//! The in-memory state: databases of entries, indexed by key, by deadline and by hash order.
//!
//! # Vocabulary
//!
//! * **entry**: a key with its value and deadline, in one cell of the database's arena.
//! * **IDEM record**: a string entry whose bytes are a well-formed stored IDEM record. It has no separate index.
//! * **partition**: a small hash table for the entries whose hashes share a prefix.
//! * **wheel**: a database's index by deadline.
//! * **expired**: an entry whose deadline has been reached. It stays in memory until [`Keyspace::remove_expired`] frees
//!   it, so readers must check [`EntryRef::deadline`].
//! * **item**: a completed IDEM record with a deadline. The table has only the recent ones, which are *resident*.
//! * **lazy free**: the incremental freeing of flushed databases.
//!
//! # Invariants
//!
//! 1. Only [`Keyspace::apply`] changes live data. [`Keyspace::release`] removes only what a file has too.
//! 2. The data is a function of the applied records. The hash seed and the timing of `remove_expired` affect only
//!    iteration order and memory use.
//! 3. Applying a record takes bounded time in a keyspace of any size. Growth moves one partition (about a thousand
//!    entries), a flush frees lazily, and the wheel cascades within the caller's budget.
//! 4. Every entry with a deadline is in the wheel exactly once and stores its location. The wheel has no stale handles.
//! 5. A lookup does not allocate or copy.
//!
//! # Deliberately absent
//!
//! A clock (callers pass the time), and eviction. The node builds eviction on [`Keyspace::sample`].

mod apply;
mod arena;
mod chunked_vec;
mod database;
mod entry;
mod expired;
mod hasher;
mod items;
mod lazy_free;
mod memory;
mod ownership;
mod pending;
mod prefix_counts;
mod prefixes;
mod ring;
mod scan;
mod sliding;
mod sliding_counts;
mod slot;
mod slot_counts;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod wheel;

use std::sync::Arc;

use idem_protocol::UnixMs;
use idem_protocol::horizon::Horizon;
use idem_protocol::results::Bucket;
use idem_protocol::shard::Ownership;
use smallvec::SmallVec;

pub(crate) use self::apply::is_completed;
pub use self::entry::{EntryRef, ValueRef};
pub use self::expired::{Expired, ExpiredPending, KeyExcerpt};
pub(crate) use self::pending::{PendingPart, PendingRef};
pub(crate) use self::scan::{cursor_of, position_of};

use self::database::{Database, ExpiryContext};
use self::expired::ExpiryWatch;
use self::hasher::KeyHasher;
use self::lazy_free::LazyFree;
use crate::prefixes::KeyPrefixes;
use crate::results::Catalog;

/// The memory of a tombstone in a half-full B-tree.
const TOMBSTONE_BYTES: u64 = 24;

/// A good number of keys for one [`Keyspace::prefetch`].
pub const PREFETCH_KEYS: usize = 64;

/// The result of [`Keyspace::remove_expired`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// Entries freed.
    pub count: usize,
    /// The budget ran out and expired entries may remain.
    pub more: bool,
}

/// All databases of one node.
#[derive(Debug)]
pub struct Keyspace {
    /// Indexed by database number and grown on demand. A record can name any of the 256 databases.
    databases: Vec<Option<Box<Database>>>,
    databases_configured: u16,
    hasher: KeyHasher,
    lazy_free: LazyFree,
    expiry_watch: ExpiryWatch,
    prefixes: KeyPrefixes,
    is_shard: bool,
    ownership: Option<Arc<Ownership>>,
    horizon: Option<Horizon>,
    /// See [`Keyspace::last_deletion`].
    last_deletion: Option<UnixMs>,
    flushes: u64,
    catalog: Catalog,
    /// The buffer in which `apply` packs a completed record.
    packed: Vec<u8>,
}

impl Keyspace {
    /// Creates an empty keyspace.
    ///
    /// `databases` limits only what clients may select; `apply` accepts every database number. `seed` keys the hash
    /// function against collision attacks and affects only iteration order.
    pub fn new(databases: u16, seed: [u64; 4]) -> Self {
        Self::with_hasher(databases, KeyHasher::seeded(seed))
    }

    fn with_hasher(databases: u16, hasher: KeyHasher) -> Self {
        Self {
            databases: Vec::new(),
            databases_configured: databases,
            hasher,
            lazy_free: LazyFree::default(),
            expiry_watch: ExpiryWatch::default(),
            prefixes: KeyPrefixes::default(),
            is_shard: false,
            ownership: None,
            horizon: None,
            last_deletion: None,
            flushes: 0,
            catalog: Catalog::default(),
            packed: Vec::new(),
        }
    }

    /// The entry under `key`, even if it has expired. Without one, a result file can still have the key.
    pub fn get(&self, db: u8, key: &[u8]) -> Option<EntryRef<'_>> {
        self.get_hashed(db, self.key_hash(key), key)
    }

    /// Like [`Keyspace::get`]. `hash` must be the key's [`Keyspace::key_hash`].
    #[inline]
    pub(crate) fn get_hashed(&self, db: u8, hash: u64, key: &[u8]) -> Option<EntryRef<'_>> {
        self.database(db)?
            .find(hash, key)
            .filter(|entry| !self.is_hidden(db, entry))
    }

    /// Brings the table's memory for these keys into the cache. A caller does this before it changes many keys.
    ///
    /// In a large table, each lookup waits for the memory. Back to back, the processor overlaps those waits.
    pub fn prefetch<'k>(&self, keys: impl IntoIterator<Item = (u8, &'k [u8])>) {
        let hashes: SmallVec<_, PREFETCH_KEYS> = keys
            .into_iter()
            .map(|(db, key)| (db, self.key_hash(key)))
            .collect();
        for (db, hash) in hashes {
            if let Some(database) = self.database(db) {
                database.prefetch(hash);
            }
        }
    }

    /// Removes entries whose deadline is at or below `up_to`, earliest wheel slot first. Also ends one expired file.
    ///
    /// A slot spans 256 ms and is freed once `up_to` reaches its end. An entry therefore becomes removable up to 255 ms
    /// after its deadline, and never before. `budget` limits the entries freed or cascaded; each takes a few hundred
    /// nanoseconds.
    pub fn remove_expired(&mut self, up_to: UnixMs, budget: usize) -> Removed {
        let mut total = Removed::default();
        let mut left = budget;
        for (db, database) in (0..=u8::MAX).zip(&mut self.databases) {
            let Some(database) = database else { continue };
            let mut context = ExpiryContext {
                db,
                hasher: &self.hasher,
                watch: &mut self.expiry_watch,
            };
            let done = database.remove_expired(up_to.get(), left, &mut context);
            left -= done.visited;
            total.count += done.freed;
            total.more |= done.more;
        }
        total.more |= self.catalog.expire_file(up_to);
        total
    }

    /// Whether [`Keyspace::remove_expired`] has work at time `at`. Reads a few bitmap words per database.
    ///
    /// The result is exact if [`Keyspace::maintain`] runs regularly. Otherwise the work may only cascade entries to
    /// finer slots.
    pub fn due(&self, at: UnixMs) -> bool {
        self.databases
            .iter()
            .flatten()
            .any(|database| database.wheel().due(at.get()))
            || self.catalog.next_deadline().has_expired(at)
    }

    /// Runs background work on at most `budget` entries: cascades wheel slots early, defragments, and frees lazily.
    /// Returns true if work remains.
    pub fn maintain(&mut self, now: UnixMs, budget: usize) -> bool {
        let mut left = budget;
        let mut more = false;
        for database in self.databases.iter_mut().flatten() {
            let done = database.maintain(now.get(), left);
            left -= done.visited;
            more |= done.more;
            let done = database.compact(left, &self.hasher);
            left -= done.visited;
            more |= done.more;
        }
        self.lazy_free.free(left);
        self.prune_scan_order(left);
        more || !self.lazy_free.is_empty()
    }

    /// The number of keys in a database. It includes the expired ones that are still in memory or in a live file.
    pub fn len(&self, db: u8) -> u64 {
        self.others(db, false) + self.catalog.items(Bucket::of_database(db))
    }

    /// The entries of a database that are not items: all, or those with a deadline.
    pub(crate) fn others(&self, db: u8, needs_deadline: bool) -> u64 {
        self.database(db).map_or(0, |database| {
            let entries = if needs_deadline {
                database.wheel().len()
            } else {
                database.len()
            };
            entries.saturating_sub(database.entries().residents().count())
        })
    }

    /// The visible items of all databases, in the table or not.
    pub fn items(&self) -> u64 {
        self.catalog.items(0..Bucket::COUNT)
    }

    /// Whether every entry is an IDEM record.
    pub(crate) fn has_only_idem(&self) -> bool {
        self.existing()
            .all(|(_, database)| database.idem_records() == database.len())
    }

    /// The entries in memory, in all databases.
    pub(crate) fn table_len(&self) -> u64 {
        self.existing().map(|(_, database)| database.len()).sum()
    }

    /// The milliseconds from `now` to the average deadline of a database, or 0. Expired entries lower it until they are freed.
    pub fn ttl_ms_avg(&self, db: u8, now: UnixMs) -> u64 {
        let deadline = self
            .database(db)
            .map_or(0, |database| database.wheel().deadline_ms_avg());
        deadline.saturating_sub(now.get())
    }

    /// Entries of a database that have a deadline.
    pub fn expires(&self, db: u8) -> u64 {
        self.others(db, true) + self.catalog.items(Bucket::of_database(db))
    }

    /// Entries of all databases that are well-formed stored IDEM records.
    pub fn idem_records(&self) -> u64 {
        self.databases
            .iter()
            .flatten()
            .map(|database| database.idem_records())
            .sum::<u64>()
            - self.residents()
            + self.items()
    }

    /// The pending ones among [`Keyspace::idem_records`], with or without a hold.
    pub fn idem_pending_records(&self) -> u64 {
        self.databases
            .iter()
            .flatten()
            .map(|database| database.idem_pending_records())
            .sum()
    }

    /// The released ones among [`Keyspace::idem_records`].
    pub fn idem_released_records(&self) -> u64 {
        self.existing()
            .map(|(_, database)| database.idem_released_records())
            .sum()
    }

    /// The part of [`Keyspace::idem_records`] that is in this database.
    pub(crate) fn idem_records_in(&self, db: u8) -> u64 {
        let others = self.database(db).map_or(0, |database| {
            database.idem_records() - database.entries().residents().count()
        });
        others + self.catalog.items(Bucket::of_database(db))
    }

    /// The same without the released records.
    pub(crate) fn operations_in(&self, db: u8) -> u64 {
        self.idem_records_in(db) - self.database(db).map_or(0, Database::idem_released_records)
    }

    /// The time before which the log may be incomplete, with its cause.
    pub fn horizon(&self) -> Option<Horizon> {
        self.horizon
    }

    /// The time of the last applied record with which a DEL or a flush has removed an operation.
    ///
    /// A replica and a restarted server know this too, so a failover does not hide a deletion. A snapshot does not store it.
    pub fn last_deletion(&self) -> Option<UnixMs> {
        self.last_deletion
    }

    /// The number of databases that clients may select.
    pub fn databases(&self) -> u16 {
        self.databases_configured
    }

    /// Drops all data and frees the memory immediately. Recovery calls this before it replays the log again.
    pub fn clear(&mut self) {
        self.databases.clear();
        self.ownership = None;
        self.horizon = None;
        self.catalog = Catalog::new(self.is_shard);
        self.lazy_free = LazyFree::default();
        self.expiry_watch = ExpiryWatch::default();
    }

    /// Bytes used by entries, tables, wheels, tombstones and the lazy-free queue, rounded up to allocation sizes.
    ///
    /// Free cells in partly used pages count only in [`Keyspace::held_bytes`]. [`Keyspace::maintain`] keeps the
    /// difference small, but leaves pages that are over half full. In a keyspace that only grows, it is a few percent.
    pub fn memory_bytes(&self) -> u64 {
        let databases = self.databases.iter().flatten();
        databases.map(|database| database.used_bytes()).sum::<u64>()
            + self.lazy_free.bytes()
            + self.catalog.tombstones() * TOMBSTONE_BYTES
            + self.catalog.scan_order.key_bytes
    }

    /// The part of [`Keyspace::memory_bytes`] that is queued for lazy freeing.
    pub fn lazy_free_bytes(&self) -> u64 {
        self.lazy_free.bytes()
    }

    /// Whether a database is running out of 32-bit handles, at about 250 GB of small entries or a million values above
    /// 64 KiB. The caller must then reject commands that add data.
    pub fn is_at_capacity(&self) -> bool {
        let mut databases = self.databases.iter().flatten();
        databases.any(|database| database.entries().is_at_capacity())
    }

    /// Bytes currently obtained from the allocator, including free cells.
    pub fn held_bytes(&self) -> u64 {
        let databases = self.databases.iter().flatten();
        databases.map(|database| database.held_bytes()).sum::<u64>()
            + self.lazy_free.bytes()
            + self.catalog.tombstones() * TOMBSTONE_BYTES
            + self.catalog.scan_order.key_bytes
    }

    /// The keyed 64-bit hash of a key, as the tables use it.
    pub fn key_hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash(key)
    }

    fn database(&self, db: u8) -> Option<&Database> {
        self.databases.get(usize::from(db))?.as_deref()
    }

    /// The databases that exist, in order.
    fn existing(&self) -> impl Iterator<Item = (u8, &Database)> {
        (0..=u8::MAX)
            .zip(&self.databases)
            .filter_map(|(db, slot)| Some((db, slot.as_deref()?)))
    }

    /// All entries, including expired ones, in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (u8, EntryRef<'_>)> {
        self.existing()
            .flat_map(|(db, database)| database.iter().map(move |entry| (db, entry)))
            .filter(|(db, entry)| !self.is_hidden(*db, entry))
    }
}
