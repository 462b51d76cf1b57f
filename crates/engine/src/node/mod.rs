//! The data of one server as a state machine without I/O. Commands and log events go in; encoded replies and their lsns come out.
//!
//! ```text
//! recovery ──── recover(record)…, open(end)
//! command ───── execute(request, log, host, out) ─▶ decide ─▶ make room ─▶ reserve ─▶ commit
//! primary ───── replicate(record, log) ───────────▶ check ─▶ reserve ─▶ append and apply
//! wal thread ── progress(written, synced) ────────▶ barrier(now) advances
//! store ─────── append_seal(), release() ─────────▶ old results leave memory
//! timer ─────── tick(now, log) ───────────────────▶ expired entries are removed
//! ```
//!
//! The node's owner makes one call at a time and passes in the server's clock. Another node can set that clock back, so
//! no command is decided before the log's time.
//!
//! The node appends each reply to the caller's buffer immediately and returns the lsn that the reply depends on. The
//! caller must hold the reply, and all later ones on that connection, until [`Node::barrier`] reaches that lsn.

mod audit;
mod command;
mod destroyed;
mod evict;
mod host;
mod log_bound;
mod prefixes;
mod reserve;
mod results;
mod role;
mod shard;
mod tick;
mod transaction;

use idem_protocol::horizon::Horizon;
use idem_protocol::idem::TTL_MS_MAX;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::Record;
use idem_protocol::{Epoch, Lsn, UnixMs};

pub use command::Retry;
pub use destroyed::Destroyed;
pub use host::{AuditedWrite, Host, NoHost};
pub use prefixes::PrefixFigures;
pub use role::NotReplicated;
pub use shard::NotImported;

use crate::CommitHook;
use crate::abandoned::Census;
use crate::barrier::{Barrier, RecentChanges};
use crate::command_stats::CommandStats;
use crate::counters::Counters;
use crate::eviction::MemoryLimit;
use crate::keyspace::Keyspace;
use crate::log::Log;
use crate::prefixes::Activities;
use crate::random::Random;
use crate::results::Loads;
use crate::session::Session;
use crate::space::Space;
use crate::transaction::watch::WatchTable;
use crate::transfer::Export;

/// Maximum entries freed or moved per expiry step during recovery.
const RECOVERY_BUDGET: usize = 8192;

/// The default for [`Node::limit_transactions`].
const TRANSACTION_BYTES_DEFAULT: usize = 32 << 20;

/// The barrier tracks a transaction with more sub-records per database instead of per key.
const TRACKED_KEYS_MAX: usize = 1000;

/// The initial settings of a node.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Databases that clients may select: 1 to 256.
    pub databases: u16,
    /// A random seed, new for each process. It prevents hash flooding and seeds the sampling.
    pub hash_seed: [u64; 4],
    /// `proto-max-bulk-len`, in bytes.
    pub bulk_bytes_max: usize,
    /// `shard`.
    pub is_shard: bool,
}

/// The keyspace and the log positions.
#[derive(Debug)]
pub struct Node {
    config: NodeConfig,
    pub(crate) keyspace: Keyspace,
    space: Space,
    backlog_limit_bytes: Option<u64>,
    census: Census,
    barrier: Barrier,
    counters: Counters,
    command_stats: CommandStats,
    prefix_activities: Activities,
    epoch: Epoch,
    epoch_time: UnixMs,
    is_replica: bool,
    has_replicas: bool,
    random: Random,
    memory_limit: MemoryLimit,
    /// The highest sampled value of [`Node::used_bytes`].
    peak_bytes: u64,
    eviction_search_failed: bool,
    /// The highest lsn and time seen during recovery. Snapshot items and log records overlap, so the last is not the
    /// highest.
    recovered_end: Lsn,
    recovered_time: UnixMs,
    /// The end and time of the last Clock record that a tick wrote.
    last_clock_record: (Lsn, UnixMs),
    /// The last tick has left entries to remove, to move or to free.
    has_upkeep_left: bool,
    destroyed: Destroyed,
    /// See [`Node::last_merge`].
    last_merge: Option<UnixMs>,
    watches: WatchTable,
    /// The running copy of a move's source.
    export: Option<Box<Export>>,
    /// The reads of a move, on its source or its target.
    move_loads: Loads,
    transaction_bytes_max: usize,
    ttl_ms_max: u64,
    pub(crate) hook: CommitHook,
}

impl Node {
    /// An empty node that has not been opened.
    pub fn new(config: NodeConfig) -> Self {
        assert!(
            (1..=256).contains(&config.databases),
            "a record names its database in one byte"
        );
        let mut keyspace = Keyspace::new(config.databases, config.hash_seed);
        if config.is_shard {
            keyspace.make_shard();
        }
        Node {
            keyspace,
            space: Space::Ample,
            backlog_limit_bytes: None,
            census: Census::default(),
            barrier: Barrier::new(Lsn::ZERO, UnixMs::ZERO),
            counters: Counters::default(),
            command_stats: CommandStats::default(),
            prefix_activities: Activities::default(),
            epoch: Epoch::default(),
            epoch_time: UnixMs::ZERO,
            is_replica: false,
            has_replicas: false,
            random: Random::seeded(config.hash_seed),
            memory_limit: MemoryLimit::default(),
            peak_bytes: 0,
            eviction_search_failed: false,
            recovered_end: Lsn::ZERO,
            recovered_time: UnixMs::ZERO,
            last_clock_record: (Lsn::ZERO, UnixMs::ZERO),
            has_upkeep_left: false,
            destroyed: Destroyed::default(),
            last_merge: None,
            watches: WatchTable::default(),
            export: None,
            move_loads: Loads::default(),
            transaction_bytes_max: TRANSACTION_BYTES_DEFAULT,
            ttl_ms_max: TTL_MS_MAX,
            hook: CommitHook::default(),
            config,
        }
    }

    /// Discards the recovered state, so that recovery can restart.
    pub fn reset(&mut self) {
        self.keyspace.clear();
        self.barrier = Barrier::new(Lsn::ZERO, UnixMs::ZERO);
        self.recovered_end = Lsn::ZERO;
        self.recovered_time = UnixMs::ZERO;
        self.last_clock_record = (Lsn::ZERO, UnixMs::ZERO);
        self.watches = WatchTable::default();
        // An answer of the old history could cause a miss in the new one.
        self.end_export();
    }

    /// Applies a log record during recovery. `end` is its end lsn.
    pub fn recover(&mut self, end: Lsn, time: UnixMs, db: u8, record: &Record<'_>) {
        self.keyspace
            .apply(Lsn::new(end.get() - record.encoded_len()), time, db, record);
        self.note_recovered(end, time);
    }

    /// Stores a snapshot item during recovery. `end` is the lsn at which it was captured. The log must reach that lsn.
    pub fn recover_item(&mut self, end: Lsn, time: UnixMs, db: u8, item: &SnapshotItem<'_>) {
        self.keyspace.load(time, db, item);
        self.note_recovered(end, time);
    }

    /// Takes the horizon of the EpochStart that the log has written at its opening. Call it after the last record.
    pub fn recover_horizon(&mut self, horizon: Horizon) {
        self.keyspace.set_horizon(horizon);
    }

    fn note_recovered(&mut self, end: Lsn, time: UnixMs) {
        self.recovered_end = self.recovered_end.max(end);
        self.recovered_time = self.recovered_time.max(time);
    }

    /// Removes a bounded number of entries that had expired at `time`, and returns their count. Call it periodically
    /// between **log** records, so that a long log of short-lived keys does not fill the memory.
    ///
    /// Never call it between snapshot items. An item may look expired although a log record, replayed later, extends
    /// its deadline.
    pub fn expire_recovered(&mut self, time: UnixMs) -> usize {
        while self.catalog_mut().expire_file(time) {}
        self.keyspace.maintain(time, RECOVERY_BUDGET);
        self.keyspace.remove_expired(time, RECOVERY_BUDGET).count
    }

    /// Ends recovery. The log is on disk up to `end`, including the EpochStart of `epoch`. Its newest record has
    /// `log_time`. Every reply that reads data depends on at least `end`.
    ///
    /// # Panics
    /// If state beyond `end` was recovered. The keyspace would reveal changes that the log lacks.
    pub fn open(&mut self, end: Lsn, log_time: UnixMs, epoch: Epoch) {
        assert!(
            self.recovered_end <= end,
            "recovered up to {}, opened at {end}",
            self.recovered_end
        );
        let log_time = log_time.max(self.recovered_time);
        while self.catalog_mut().expire_file(log_time) {}
        assert!(
            self.catalog().is_searchable(),
            "a result file without an index would cause false misses"
        );
        self.barrier = Barrier::new(end, log_time);
        self.keyspace.watch_expiries_since_stop(self.recovered_time);
        (self.epoch, self.epoch_time) = (epoch, log_time);
        self.last_clock_record = (end, UnixMs::ZERO);
    }

    /// Records the wal thread's progress. The positions never decrease, and `synced <= written <= appended`.
    pub fn progress(&mut self, written: Lsn, synced: Lsn) {
        self.barrier.progress(written, synced);
    }

    /// Replies that depend on at most this lsn may be sent.
    pub fn barrier(&self) -> Lsn {
        self.barrier.position()
    }

    /// The time of the newest record.
    pub fn log_time(&self) -> UnixMs {
        self.barrier.log_time().max(self.recovered_time)
    }

    /// The keyspace, for snapshots, digests and statistics. Reads through it bypass the barrier.
    pub fn keyspace(&self) -> &Keyspace {
        &self.keyspace
    }

    /// The statistics counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The counters per command.
    pub fn command_stats(&self) -> &CommandStats {
        &self.command_stats
    }

    /// The counters per command, for the host to add execution times.
    pub fn command_stats_mut(&mut self) -> &mut CommandStats {
        &mut self.command_stats
    }

    /// Resets the totals, including those per command and per prefix. [`Counters::idem_destroyed`] stays, so that a reset
    /// cannot hide destroyed records from the alert.
    pub fn reset_counters(&mut self) {
        let destroyed = self.counters.idem_destroyed;
        self.counters = Counters::default();
        self.counters.idem_destroyed = destroyed;
        self.command_stats = CommandStats::default();
        self.prefix_activities = Activities::new(self.keyspace.prefixes());
    }

    /// Changes `proto-max-bulk-len`, in bytes. Longer values that already exist remain.
    pub fn set_bulk_bytes_max(&mut self, bytes: usize) {
        self.config.bulk_bytes_max = bytes;
    }

    /// Changes `idem-max-ttl-ms`, the upper bound of BEGIN's TTL. The default is 7 days.
    pub fn set_ttl_ms_max(&mut self, ttl_ms: u64) {
        self.ttl_ms_max = ttl_ms;
    }

    /// The epoch of the last EpochStart in the log.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// On a primary, the time at which it began its epoch, by a start or a promotion.
    pub fn epoch_time(&self) -> UnixMs {
        self.epoch_time
    }

    /// Drops a session's queued commands and watches. The server must call this when a connection closes.
    pub fn discard_transaction(&mut self, session: &mut Session) {
        session.transaction = None;
        self.watches.remove(&mut session.watched);
    }

    /// Limits the bytes that one transaction may queue. The default is 32 MiB.
    pub fn limit_transactions(&mut self, bytes: usize) {
        self.transaction_bytes_max = bytes;
    }

    /// The end of the last record appended.
    pub fn appended(&self) -> Lsn {
        self.barrier.marks().appended()
    }

    /// The kernel has every record below this lsn.
    pub fn written(&self) -> Lsn {
        self.barrier.marks().written()
    }

    /// The disk has every record below this lsn.
    pub fn synced(&self) -> Lsn {
        self.barrier.marks().synced()
    }

    /// Appends and applies a record whose space is reserved. Returns its end lsn.
    fn commit<L: Log>(&mut self, log: &mut L, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        // Only a test build replaces a record.
        let buffer = &mut Vec::new();
        if let Some((db, other)) = self.hook.replace(&self.keyspace, log, db, record, buffer) {
            return self.commit(log, time, db, &other);
        }
        let start = self.appended();
        let end = self.append(log, time, db, record);
        self.keyspace.apply(start, time, db, record);
        end
    }

    /// Appends a record of this node. The caller applies it.
    fn append<L: Log>(&mut self, log: &mut L, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        assert!(!self.is_replica, "a record of a replica would fork the log");
        let end = log.append(time, db, record);
        assert_eq!(end, log.appended(), "the log must return the record's end");
        self.note_appended(end, time, db, record);
        end
    }

    /// Registers an appended record with the barrier, the watches and a running copy.
    #[inline]
    fn note_appended(&mut self, end: Lsn, time: UnixMs, db: u8, record: &Record<'_>) {
        self.barrier.append(end, time);
        if let Record::EpochStart { epoch, .. } = *record {
            (self.epoch, self.epoch_time) = (epoch, time);
        }
        note(self.barrier.changes_mut(), &self.keyspace, db, record, end);
        if !self.watches.is_empty() {
            self.watches.note(&self.keyspace, db, record, end);
        }
        if let Some(export) = &mut self.export {
            export.note(&self.keyspace, record);
        }
    }
}

/// Registers a record's changes with the barrier. The match is exhaustive, so that a new record kind cannot skip this.
fn note(changes: &mut RecentChanges, keyspace: &Keyspace, db: u8, record: &Record<'_>, end: Lsn) {
    match record {
        Record::StringPut { key, .. }
        | Record::Delete { key, .. }
        | Record::DeadlinePut { key, .. }
        | Record::HashPut { key, .. }
        | Record::IdempotencyPut { key, .. } => changes.note_key(db, keyspace.key_hash(key), end),
        Record::FlushDb => changes.note_database(db, end),
        // A miss in a slot that has just arrived depends on the Ownership record.
        // A miss on an expired item of a dropped file depends on the time of the DropFile record.
        Record::FlushAll | Record::Ownership { .. } | Record::DropFile { .. } => changes.note_all(end),
        // Inserting and later removing half a million keys would block all clients. Instead, all readers of the
        // database wait for this one record.
        Record::Transaction { records } if records.len() > TRACKED_KEYS_MAX => {
            records.iter().for_each(|(db, record)| match record {
                Record::FlushAll => changes.note_all(end),
                _ => changes.note_database(db, end),
            });
        }
        Record::Transaction { records } => {
            records
                .iter()
                .for_each(|(db, record)| note(changes, keyspace, db, &record, end));
        }
        // The edit after a tombstone has the same key.
        // A reply that reveals the horizon waits for the whole log.
        Record::Tombstone { .. }
        | Record::Horizon(_)
        | Record::Seal { .. }
        | Record::EpochStart { .. }
        | Record::Clock => {}
    }
}
