//! Decides when a reply may be sent.
//!
//! Memory runs ahead of the disk, but replies must not. Each reply carries the lsn of the newest change that it
//! reveals, and waits until the *barrier position* reaches that lsn. Errors, misses and `pending` wait too. A client
//! that acts on state that a restart loses could run an operation twice.
//!
//! A write depends on the end of its last record. A read depends on the last change of its keys ([`RecentChanges`]). A
//! read of an expired entry also depends on the record that advanced the log's time to the deadline ([`LogTimes`]).
//!
//! # Positions
//!
//! * The *stable position* is the synced lsn under `always`, and the written lsn otherwise. It never decreases. The
//!   barrier forgets changes at or below it, so every read depends on at least this position.
//! * The *barrier position* releases replies and normally equals the stable position. Under `everysec` it falls back to
//!   the synced lsn while the oldest unsynced record is older than a second. Reads then wait too, because a power loss
//!   could lose more than a second.
//!
//! On the primary of a cluster, both positions also stay at or below the lsn that every member has synced. The same holds
//! for the replicas that the option `sync-replicas` requires.
//!
//! # Changing the policy
//!
//! [`Barrier::set_policy`] can lower the barrier position, but not the stable position. After a change from `everysec`
//! to `always`, reads therefore wait until all earlier writes are synced. [`Barrier::await_replicas`] works in the same way.

mod changes;
mod times;

use idem_protocol::{Lsn, UnixMs};

pub use changes::{RecentChanges, TRACKED_CHANGES_MAX};
pub use times::LogTimes;

use crate::watermark::Watermarks;

/// `appendfsync`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// A reply waits until the data is synced.
    #[default]
    Always,
    /// A reply waits until the data is written, and no unsynced record is older than a second.
    Everysec,
}

/// How old the oldest unsynced record may be in `everysec` before replies wait, in milliseconds.
pub const UNSYNCED_AGE_MS_MAX: u64 = 1000;

/// Tracks the log's progress and computes the lsn that each read depends on.
#[derive(Debug)]
pub struct Barrier {
    policy: Durability,
    /// The stable position at the last policy change.
    stable_before: Lsn,
    /// The lsn that the awaited nodes have synced, or the maximum if replies wait for no other node.
    replicated: Lsn,
    marks: Watermarks,
    changes: RecentChanges,
    times: LogTimes,
}

impl Barrier {
    /// Creates a barrier for a log that is durable up to `end`. `log_time` is the time of its newest record.
    pub fn new(policy: Durability, end: Lsn, log_time: UnixMs) -> Self {
        Barrier {
            policy,
            stable_before: end,
            replicated: Lsn::MAX,
            marks: Watermarks::durable(end),
            changes: RecentChanges::new(end),
            times: LogTimes::new(log_time),
        }
    }

    /// Resets the barrier like [`Barrier::new`] and keeps the policy.
    pub fn reopen(&mut self, end: Lsn, log_time: UnixMs) {
        *self = Barrier::new(self.policy, end, log_time);
    }

    /// Changes the policy. The caller must apply the same policy to the log and request a sync.
    pub fn set_policy(&mut self, policy: Durability) {
        self.stable_before = self.stable();
        self.policy = policy;
        self.changes.advance(self.stable());
    }

    /// The positions of the log.
    pub const fn marks(&self) -> Watermarks {
        self.marks
    }

    /// The time of the newest record.
    pub fn log_time(&self) -> UnixMs {
        self.times.newest()
    }

    /// Registers an appended record. The caller reports the changed keys through [`Barrier::changes_mut`].
    pub fn append(&mut self, end: Lsn, time: UnixMs) {
        let start = self.marks.appended();
        self.marks.append(end);
        self.times.append(start, end, time);
    }

    /// The change tracker, for reporting the keys that a record changed.
    pub fn changes_mut(&mut self) -> &mut RecentChanges {
        &mut self.changes
    }

    /// Updates the positions from a report of the wal thread.
    pub fn progress(&mut self, written: Lsn, synced: Lsn) {
        self.marks.progress(written, synced);
        self.forget_stable();
    }

    /// Makes replies wait for [`Barrier::set_replicated`]. Every read then depends on the whole present log, because the
    /// other members may lack its end.
    pub fn await_members(&mut self) {
        self.replicated = self.stable();
        self.changes.note_all(self.marks.appended());
    }

    /// Makes replies wait for [`Barrier::set_replicated`]. Even reads of stable data wait, because the replicas may lack
    /// any part of the log.
    pub fn await_replicas(&mut self) {
        self.stable_before = self.stable();
        self.replicated = Lsn::ZERO;
    }

    /// Raises the lsn that the awaited nodes have synced. The maximum ends the wait for them.
    pub fn set_replicated(&mut self, lsn: Lsn) {
        if lsn > self.replicated {
            self.replicated = lsn;
            self.forget_stable();
        }
    }

    fn forget_stable(&mut self) {
        self.changes.advance(self.stable());
        // `everysec` needs the times of unsynced records.
        self.times.forget(self.replicated.min(self.marks.synced()));
    }

    /// The highest lsn that the current or an earlier policy guaranteed. Never decreases.
    pub fn stable(&self) -> Lsn {
        self.guaranteed().max(self.stable_before)
    }

    /// The lsn that the current policy guarantees.
    fn guaranteed(&self) -> Lsn {
        self.replicated.min(match self.policy {
            Durability::Always => self.marks.synced(),
            Durability::Everysec => self.marks.written(),
        })
    }

    /// The barrier position at `now`. Replies that depend on this lsn or a lower one may be sent.
    /// Reads the clock only if necessary.
    pub fn position(&self, now: impl FnOnce() -> UnixMs) -> Lsn {
        let synced = self.marks.synced();
        let too_old = || {
            self.times
                .oldest_above(synced, self.marks.appended())
                .is_some_and(|oldest| now().get().saturating_sub(oldest.get()) > UNSYNCED_AGE_MS_MAX)
        };
        if self.policy == Durability::Everysec && too_old() {
            synced
        } else {
            self.guaranteed()
        }
    }

    /// The approximate memory used to track unstable changes, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let bytes = self.changes.memory_bytes() + self.times.memory_bytes();
        u64::try_from(bytes).expect("usize fits 64 bits")
    }

    /// The lsn that a read of a key depends on: the end of its last change, and at least the stable position.
    pub fn of_key(&self, db: u8, hash: u64) -> Lsn {
        self.changes.of_key(db, hash)
    }

    /// The lsn that an expiry at `time` depends on. Panics if the log's time has not reached `time`.
    pub fn of_time(&self, time: u64) -> Lsn {
        self.times.reached_at(time)
    }

    /// The log's time at the stable position. Entries that had expired by then can be removed: no restart revives them,
    /// even with an earlier wall clock.
    pub fn stable_time(&self) -> UnixMs {
        self.times.at(self.stable())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lsn(value: u64) -> Lsn {
        Lsn::new(value)
    }

    fn ms(value: u64) -> UnixMs {
        UnixMs::new(value)
    }

    /// Appends three records at 1000, 1000 and 1400 ms, up to lsn 300. Then reports the given progress.
    fn check(policy: Durability, written: u64, synced: u64, now: u64, position: u64, stable_time: u64) {
        let mut barrier = Barrier::new(policy, lsn(0), ms(900));
        barrier.append(lsn(100), ms(1000));
        barrier.append(lsn(200), ms(1000));
        barrier.append(lsn(300), ms(1400));
        barrier.progress(lsn(written), lsn(synced));
        assert_eq!(
            barrier.position(|| ms(now)),
            lsn(position),
            "{policy:?} {written} {synced} at {now}"
        );
        assert_eq!(
            barrier.stable_time(),
            ms(stable_time),
            "{policy:?} {written} {synced}"
        );
        assert_eq!(barrier.log_time(), ms(1400));
    }

    #[test]
    fn memory_counts_each_unstable_change_and_millisecond() {
        let mut barrier = Barrier::new(Durability::Always, lsn(0), ms(900));
        for (end, time) in [(100, 1000), (200, 1000), (300, 1400)] {
            barrier.append(lsn(end), ms(time));
            barrier.changes_mut().note_key(0, end, lsn(end));
        }
        assert_eq!(barrier.memory_bytes(), 3 * 40 + 2 * 24);
        barrier.progress(lsn(300), lsn(300));
        assert_eq!(barrier.memory_bytes(), 0);
    }

    #[test]
    fn position_by_policy() {
        use Durability::{Always, Everysec};
        check(Always, 0, 0, 1400, 0, 900);
        check(Always, 300, 0, 1400, 0, 900);
        check(Always, 300, 100, 1400, 100, 1000);
        check(Always, 300, 300, 9999, 300, 1400);
        // Everysec: written, until the record of 1000 ms has been unsynced for more than a second.
        check(Everysec, 200, 0, 1400, 200, 1000);
        check(Everysec, 300, 0, 2000, 300, 1400);
        check(Everysec, 300, 0, 2001, 0, 1400);
        check(Everysec, 300, 100, 2001, 100, 1400);
        // The log is synced to 200, so the oldest unsynced record has time 1400.
        check(Everysec, 300, 200, 2001, 300, 1400);
        check(Everysec, 300, 200, 2400, 300, 1400);
        check(Everysec, 300, 200, 2401, 200, 1400);
        check(Everysec, 300, 300, 99999, 300, 1400);
        // No record is overdue when the clock is behind the log.
        check(Everysec, 300, 0, 0, 300, 1400);
    }

    /// Goal: across policy changes, a reply reveals only data that the current policy guarantees.
    /// Method: enumerate all short sequences of writes, syncs and policy changes. Read every key after each step, and
    /// check each reply when the barrier releases it.
    #[test]
    fn replies_respect_the_current_policy_across_changes() {
        #[derive(Clone, Copy, Debug)]
        enum BarrierAction {
            Put(u64),
            Write,
            Sync,
            Policy(Durability),
        }
        use Durability::{Always, Everysec};
        const STEPS: [BarrierAction; 6] = [
            BarrierAction::Put(1),
            BarrierAction::Put(2),
            BarrierAction::Write,
            BarrierAction::Sync,
            BarrierAction::Policy(Always),
            BarrierAction::Policy(Everysec),
        ];
        const LENGTH: u32 = 5;
        const KEYS: [u64; 3] = [1, 2, 3];
        for first in [Always, Everysec] {
            for history in 0..STEPS.len().pow(LENGTH) {
                let mut barrier = Barrier::new(first, lsn(0), ms(1000));
                let mut policy = first;
                let mut changed = [lsn(0); 4];
                // For each waiting reply: the lsn that it depends on, and the change that it reveals.
                let mut waiting: Vec<(Lsn, Lsn)> = Vec::new();
                let mut stable = lsn(0);
                let mut rest = history;
                for _ in 0..LENGTH {
                    let step = STEPS[rest % STEPS.len()];
                    rest /= STEPS.len();
                    let marks = barrier.marks();
                    match step {
                        BarrierAction::Put(key) => {
                            let end = marks.appended().plus(24);
                            barrier.append(end, ms(1000));
                            barrier.changes_mut().note_key(0, key, end);
                            changed[usize::try_from(key).unwrap()] = end;
                        }
                        // Under `always`, the wal thread reports progress only after a sync.
                        BarrierAction::Write if policy == Always => {
                            barrier.progress(marks.appended(), marks.appended())
                        }
                        BarrierAction::Write => barrier.progress(marks.appended(), marks.synced()),
                        BarrierAction::Sync => barrier.progress(marks.written(), marks.written()),
                        BarrierAction::Policy(next) => {
                            policy = next;
                            barrier.set_policy(next);
                        }
                    }
                    assert!(barrier.stable() >= stable, "the stable position moved backwards");
                    stable = barrier.stable();
                    for key in KEYS {
                        waiting.push((barrier.of_key(0, key), changed[usize::try_from(key).unwrap()]));
                    }
                    let position = barrier.position(|| ms(1000));
                    let marks = barrier.marks();
                    let guaranteed = if policy == Always {
                        marks.synced()
                    } else {
                        marks.written()
                    };
                    waiting.retain(|(depends_on, reveals)| {
                        let is_sent = *depends_on <= position;
                        assert!(
                            !is_sent || *reveals <= guaranteed,
                            "{first:?}, history {history}: revealed {reveals} at {position}, but only {guaranteed} is safe"
                        );
                        !is_sent
                    });
                }
                // A full sync releases every reply.
                let end = barrier.marks().appended();
                barrier.progress(end, end);
                assert!(
                    waiting
                        .iter()
                        .all(|(depends_on, _)| *depends_on <= barrier.position(|| ms(9999)))
                );
            }
        }
    }

    #[test]
    fn stable_reads_wait_while_everysec_is_overdue() {
        let mut barrier = Barrier::new(Durability::Everysec, lsn(0), ms(0));
        barrier.append(lsn(100), ms(1000));
        barrier.changes_mut().note_key(0, 7, lsn(100));
        assert_eq!(barrier.of_key(0, 7), lsn(100));
        assert_eq!(barrier.of_key(0, 8), lsn(0));
        barrier.progress(lsn(100), lsn(0));
        assert!(barrier.of_key(0, 8) <= barrier.position(|| ms(1500)));
        assert!(barrier.of_key(0, 7) > barrier.position(|| ms(2001)));
        assert!(barrier.of_key(0, 8) > barrier.position(|| ms(2001)));
        barrier.progress(lsn(100), lsn(100));
        assert!(barrier.of_key(0, 7) <= barrier.position(|| ms(2001)));
    }
}
