//! Periodic work: removes expired entries, maintains the expiry index, and counts abandoned records.

use idem_protocol::UnixMs;
use idem_protocol::wal::{RECORD_HEADER_BYTES, Record};

use super::Node;
use crate::abandoned::Abandoned;
use crate::keyspace::ExpiredPending;
use crate::log::{Log, Reservation};
use crate::space::Write;

/// Minimum interval between Clock records written by ticks.
const CLOCK_INTERVAL_MS: u64 = 100;
/// The width of the finest slot of the expiry index.
const EXPIRY_SLOT_MS: u64 = 256;
/// Maximum entries removed per tick. Each takes a few hundred nanoseconds.
const EXPIRY_BUDGET: usize = 512;
/// Entries moved within the expiry index, or freed after a flush, per call.
const MAINTAIN_BUDGET: usize = 512;

impl Node {
    /// Call this about every 100 ms, and sooner if work remains, which it reports by returning true.
    ///
    /// If entries have expired after the log time, the tick appends a Clock record. A later tick removes them, once that
    /// record is stable. `barrier/times.rs` has the reason.
    pub fn tick<L: Log>(&mut self, now: UnixMs, log: &mut L) -> bool {
        let is_counting = self.census.step(&self.keyspace, now);
        let now = if self.is_replica { self.log_time() } else { now };
        // Sample the peak before memory is freed.
        self.note_peak();
        let removed = self
            .keyspace
            .remove_expired(self.barrier.stable_time(), EXPIRY_BUDGET);
        self.counters.expired_keys += removed.count as u64;
        if !removed.more {
            self.advance_log_time(now, log);
        }
        let more = self.keyspace.maintain(now, MAINTAIN_BUDGET);
        self.has_upkeep_left = removed.more || more;
        self.has_upkeep_left || is_counting
    }

    /// Whether the last tick has left entries to remove, to move or to free. That work ends. A tick also returns true for the
    /// count of abandoned records, which never ends in a large keyspace, because each pass begins right after the last.
    pub fn has_upkeep_left(&self) -> bool {
        self.has_upkeep_left
    }

    /// Whether a key or a result file may have expired at `now`, and is still present. The expiry index reports a slot only
    /// after its end, so this also counts the keys that expire within the next slot.
    pub fn may_have_expired_keys(&self, now: UnixMs) -> bool {
        self.keyspace.due(slot_after(now))
    }

    /// The abandoned records. The figures lag by less than a minute if [`Node::tick`] runs as often as it asks to.
    pub fn abandoned(&self) -> Abandoned {
        self.census.abandoned()
    }

    /// Makes the next tick begin to count the abandoned records anew.
    pub fn recount_abandoned(&mut self) {
        self.census.restart();
    }

    /// Whether [`Node::abandoned`] still has figures from before the last [`Node::recount_abandoned`].
    pub fn is_recounting_abandoned(&self) -> bool {
        self.census.is_requested
    }

    /// The pending records that have expired since the last call. Adds them to the counters.
    pub fn take_expired_pending(&mut self) -> ExpiredPending {
        let expired = self.keyspace.take_expired_pending();
        self.counters.idem_expired_pending += expired.without_keep.count;
        self.counters.idem_expired_sliding += expired.sliding.count;
        expired
    }

    /// Appends a Clock record to a primary's log, if it fits. It may take the last bytes of a full log.
    pub fn append_clock<L: Log>(&mut self, now: UnixMs, log: &mut L) {
        if !self.is_replica {
            self.commit_if_reserved(Write::Essential, log, now, 0, &Record::Clock);
        }
    }

    /// Appends a Clock record if entries have expired after the log time.
    fn advance_log_time<L: Log>(&mut self, now: UnixMs, log: &mut L) {
        let (last_end, last_time) = self.last_clock_record;
        // The expiry index reports a slot only after its end. Replicas need the time while its keys expire.
        let horizon = if self.has_replicas { slot_after(now) } else { now };
        let wanted = now > self.barrier.log_time()
            && now.get() >= last_time.get() + CLOCK_INTERVAL_MS
            // Do not pile up Clock records while the disk is stalled.
            && last_end <= self.barrier.stable()
            && self.keyspace.due(horizon);
        if wanted && log.reserve(Write::Expiry, RECORD_HEADER_BYTES as u64) == Reservation::Granted {
            let end = self.commit(log, now, 0, &Record::Clock);
            self.last_clock_record = (end, now);
        }
    }
}

/// The time at which the expiry index has reported every key that has expired at `now`.
fn slot_after(now: UnixMs) -> UnixMs {
    UnixMs::new((now.get() + EXPIRY_SLOT_MS).min(UnixMs::MAX.get()))
}
