//! Frees memory when a command would write and `maxmemory` is exceeded.
//!
//! ```text
//! remove expired entries ─▶ still full ─┬─ noeviction, or no evictable key ─▶ OOM
//!                                       └─ evict ─┬─ below the limit ───────▶ decide again
//!                                                 └─ budget used up ────────▶ retry later
//! ```
//!
//! Each eviction is a Delete record that precedes the command's own record. The command's reply therefore waits for all
//! its evictions, and a miss on an evicted key waits for that key's Delete.
//!
//! One call evicts at most [`EVICTIONS_MAX`] keys, so that other clients are not blocked. A command that needs more is
//! retried after the next log event. Writing the evictions causes that event.
//!
//! Candidates are sampled. If fewer than one key in a thousand is evictable, a search may miss them all, and the command
//! gets OOM. The next command samples other keys. Searches stay short until one succeeds, which keeps OOM replies cheap.

use idem_protocol::UnixMs;
use idem_protocol::command;
use idem_protocol::wal::{DeleteReason, Record};

use super::Node;
use crate::decide::call::Call;
use crate::eviction::{EvictionPolicy, MemoryLimit};
use crate::log::{Log, Reservation};
use crate::space::Write;

/// Maximum evictions per call. Each takes two to three microseconds.
const EVICTIONS_MAX: usize = 128;
/// An eviction compares the deadlines of this many keys, as Redis does by default.
const CANDIDATES: usize = 5;
/// Maximum expired entries removed per call.
const EXPIRY_BUDGET: usize = 256;
/// Maximum entries sampled per call. Each takes tens of nanoseconds.
const SAMPLES_MAX: usize = 4096;
/// Maximum entries sampled after a search that found no candidate.
const SAMPLES_AFTER_FAILURE: usize = 64;
/// Maximum entries sampled in one database before the search tries the next.
const SAMPLES_PER_DATABASE: usize = 1024;
/// The first this many keys of the current command are protected from eviction.
const PROTECTED_KEYS_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Room {
    /// Memory is below the limit.
    Made,
    /// More evictions are needed after the next log event.
    Later,
    /// No key can be evicted.
    None,
    /// The log has no space for a Delete record.
    NoSpace,
}

impl Node {
    /// Sets the memory limit, starting with the next write. A new node has no limit.
    pub fn limit_memory(&mut self, limit: MemoryLimit) {
        self.memory_limit = limit;
        self.eviction_search_failed = false;
    }

    /// The bytes that count against the memory limit.
    pub fn used_bytes(&self) -> u64 {
        self.keyspace
            .memory_bytes()
            .saturating_sub(self.keyspace.lazy_free_bytes())
    }

    /// The bytes in use that do not count against the memory limit.
    pub fn uncounted_bytes(&self) -> u64 {
        self.keyspace.lazy_free_bytes() + self.barrier.memory_bytes()
    }

    /// The highest value of [`Node::used_bytes`] that a tick or INFO has sampled.
    pub fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }

    /// The current memory limit and eviction policy.
    pub fn memory_limit(&self) -> MemoryLimit {
        self.memory_limit
    }

    /// Samples the peak memory use. Only ticks and INFO call this, because it is too slow for every command.
    pub fn note_peak(&mut self) {
        self.peak_bytes = self.peak_bytes.max(self.used_bytes());
    }

    /// Whether `maxmemory` is exceeded or the keyspace has reached its capacity.
    pub(super) fn is_out_of_memory(&self) -> bool {
        let exceeded = self.memory_limit.bytes != 0 && self.memory_limit.is_exceeded_by(self.used_bytes());
        exceeded || self.keyspace.is_at_capacity()
    }

    pub(super) fn evicts(&self) -> bool {
        self.memory_limit.policy != EvictionPolicy::NoEviction
    }

    /// Removes expired entries, then evicts until memory is below the limit or the budget is used up.
    pub(super) fn make_room<L: Log>(&mut self, call: Call<'_>, now: UnixMs, log: &mut L) -> Room {
        let expired = self
            .keyspace
            .remove_expired(self.barrier.stable_time(), EXPIRY_BUDGET);
        self.counters.expired_keys += expired.count as u64;
        let mut samples_left = if self.eviction_search_failed {
            SAMPLES_AFTER_FAILURE
        } else {
            SAMPLES_MAX
        };
        let mut evicted = 0;
        while self.is_out_of_memory() {
            // A merge can wait. Its old records must not displace those of running operations.
            if call.route.spec.id == command::CommandId::Idemmerge {
                return Room::None;
            }
            if evicted == EVICTIONS_MAX {
                return Room::Later;
            }
            let chosen = self.choose(call, &mut samples_left);
            self.eviction_search_failed = chosen.is_none();
            let Some((db, key)) = chosen else {
                // A retry needs a log event, and only an eviction guarantees one.
                return if evicted > 0 { Room::Later } else { Room::None };
            };
            let record = Record::Delete {
                reason: DeleteReason::Evicted,
                key: &key,
            };
            match log.reserve(Write::Edit, record.encoded_len()) {
                Reservation::Granted => {}
                Reservation::Wait => return Room::Later,
                Reservation::NoSpace => return Room::NoSpace,
            }
            self.commit(log, now, db, &record);
            self.counters.evicted_keys += 1;
            evicted += 1;
        }
        Room::Made
    }

    /// Picks the best eviction candidate among a few samples. Starts in a random database and continues with the next
    /// ones.
    fn choose(&mut self, call: Call<'_>, samples_left: &mut usize) -> Option<(u8, Vec<u8>)> {
        let limit = self.memory_limit;
        if !self.evicts() || self.only_idem_is_left() {
            return None;
        }
        let first = self.weighted_database()?;
        let count = self.keyspace.databases();
        for step in 0..count {
            let db = u8::try_from((u16::from(first) + step) % count).ok()?;
            if self.weight(db) == 0 {
                continue;
            }
            let at = self.random.next();
            let mut left = SAMPLES_PER_DATABASE.min(*samples_left);
            let mut candidates = CANDIDATES;
            let mut best: Option<(u64, &[u8])> = None;
            *samples_left -= left;
            self.keyspace.sample(db, at, &mut |entry| {
                left = left.saturating_sub(1);
                // The keys of an import are still another shard's.
                if limit.is_evictable(&entry)
                    && !is_command_key(call, db, entry.key())
                    && !self.keyspace.is_foreign(entry.key())
                {
                    candidates -= 1;
                    let deadline_ms = entry.deadline().get();
                    if best.is_none_or(|(earliest_ms, _)| deadline_ms < earliest_ms) {
                        best = Some((deadline_ms, entry.key()));
                    }
                }
                left > 0 && candidates > 0
            });
            *samples_left += left;
            if let Some((_, key)) = best {
                return Some((db, key.to_vec()));
            }
            if *samples_left == 0 {
                break;
            }
        }
        None
    }

    /// Whether all keys are IDEM records and protected from eviction.
    fn only_idem_is_left(&self) -> bool {
        !self.memory_limit.idem_evictable && self.keyspace.has_only_idem()
    }

    /// Picks a random database, weighted by its number of candidate keys.
    fn weighted_database(&mut self) -> Option<u8> {
        let databases = u8::try_from(self.keyspace.databases() - 1).unwrap_or(u8::MAX);
        let total: u64 = (0..=databases).map(|db| self.weight(db)).sum();
        let mut offset = self.random.next().checked_rem(total)?;
        for db in 0..=databases {
            let weight = self.weight(db);
            if offset < weight {
                return Some(db);
            }
            offset -= weight;
        }
        None
    }

    /// The number of keys in `db` that have a deadline and are not items.
    fn weight(&self, db: u8) -> u64 {
        self.keyspace.others(db, true)
    }
}

fn is_command_key(call: Call<'_>, db: u8, key: &[u8]) -> bool {
    call.db == db
        && command::keys(call.route.spec, call.args)
            .take(PROTECTED_KEYS_MAX)
            .any(|named| named == key)
}
