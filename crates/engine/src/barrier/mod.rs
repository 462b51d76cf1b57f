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
//! * The *barrier position* releases replies. It is the synced lsn. On the primary of a cluster, it also stays at or below the
//!   lsn that every member has synced. The same holds for the replicas that the option `sync-replicas` requires.
//! * The *stable position* is the highest barrier position so far. The barrier forgets changes at or below it, so every read
//!   depends on at least this position.
//!
//! The two differ only after [`Barrier::await_replicas`], which lowers the barrier position. Reads then wait until the replicas
//! have all earlier writes.

mod changes;
mod times;

use idem_protocol::{Lsn, UnixMs};

pub use changes::{RecentChanges, TRACKED_CHANGES_MAX};
pub use times::LogTimes;

use crate::watermark::Watermarks;

/// Tracks the log's progress and computes the lsn that each read depends on.
#[derive(Debug)]
pub struct Barrier {
    /// The stable position when replies began to wait for replicas.
    stable_before: Lsn,
    /// The lsn that the awaited nodes have synced, or the maximum if replies wait for no other node.
    replicated: Lsn,
    marks: Watermarks,
    changes: RecentChanges,
    times: LogTimes,
}

impl Barrier {
    /// Creates a barrier for a log that is durable up to `end`. `log_time` is the time of its newest record.
    pub fn new(end: Lsn, log_time: UnixMs) -> Self {
        Barrier {
            stable_before: end,
            replicated: Lsn::MAX,
            marks: Watermarks::durable(end),
            changes: RecentChanges::new(end),
            times: LogTimes::new(log_time),
        }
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
        self.marks.append(end);
        self.times.append(end, time);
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
        // A time that the awaited replicas lack must stay known, so that a reply about an expiry waits for them.
        self.times.forget(self.position());
    }

    /// The highest barrier position so far. Never decreases.
    pub fn stable(&self) -> Lsn {
        self.position().max(self.stable_before)
    }

    /// The barrier position. Replies that depend on this lsn or a lower one may be sent.
    pub fn position(&self) -> Lsn {
        self.replicated.min(self.marks.synced())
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
    fn check(written: u64, synced: u64, position: u64, stable_time: u64) {
        let mut barrier = Barrier::new(lsn(0), ms(900));
        barrier.append(lsn(100), ms(1000));
        barrier.append(lsn(200), ms(1000));
        barrier.append(lsn(300), ms(1400));
        barrier.progress(lsn(written), lsn(synced));
        assert_eq!(barrier.position(), lsn(position), "{written} {synced}");
        assert_eq!(barrier.stable_time(), ms(stable_time), "{written} {synced}");
        assert_eq!(barrier.log_time(), ms(1400));
    }

    #[test]
    fn memory_counts_each_unstable_change_and_millisecond() {
        let mut barrier = Barrier::new(lsn(0), ms(900));
        for (end, time) in [(100, 1000), (200, 1000), (300, 1400)] {
            barrier.append(lsn(end), ms(time));
            barrier.changes_mut().note_key(0, end, lsn(end));
        }
        assert_eq!(barrier.memory_bytes(), 3 * 40 + 2 * 16);
        barrier.progress(lsn(300), lsn(300));
        assert_eq!(barrier.memory_bytes(), 0);
    }

    #[test]
    fn only_a_sync_moves_the_position() {
        check(0, 0, 0, 900);
        check(300, 0, 0, 900);
        check(300, 100, 100, 1000);
        check(300, 300, 300, 1400);
    }

    /// Goal: a reply reveals only synced data. While replies wait for replicas, those have the data too.
    /// Method: enumerate all short sequences of writes, syncs, acks and changes of `sync-replicas`. Read every key after each
    /// action, and check each reply when the barrier releases it.
    #[test]
    fn replies_respect_the_present_rule_across_changes() {
        #[derive(Clone, Copy, Debug)]
        enum Action {
            Put(u64),
            Sync,
            Ack,
            AwaitReplicas,
            AwaitNone,
        }
        const ACTIONS: [Action; 6] = [
            Action::Put(1),
            Action::Put(2),
            Action::Sync,
            Action::Ack,
            Action::AwaitReplicas,
            Action::AwaitNone,
        ];
        const LENGTH: u32 = 5;
        const KEYS: [u64; 3] = [1, 2, 3];
        for history in 0..ACTIONS.len().pow(LENGTH) {
            let mut barrier = Barrier::new(lsn(0), ms(1000));
            let (mut awaits_replicas, mut acknowledged) = (false, lsn(0));
            let mut changed = [lsn(0); 4];
            // For each waiting reply: the lsn that it depends on, and the change that it reveals.
            let mut waiting: Vec<(Lsn, Lsn)> = Vec::new();
            let mut stable = lsn(0);
            let mut rest = history;
            for _ in 0..LENGTH {
                let action = ACTIONS[rest % ACTIONS.len()];
                rest /= ACTIONS.len();
                let marks = barrier.marks();
                match action {
                    Action::Put(key) => {
                        let end = marks.appended().plus(24);
                        barrier.append(end, ms(1000));
                        barrier.changes_mut().note_key(0, key, end);
                        changed[usize::try_from(key).unwrap()] = end;
                    }
                    Action::Sync => barrier.progress(marks.appended(), marks.appended()),
                    Action::Ack => {
                        acknowledged = marks.synced();
                        barrier.set_replicated(acknowledged);
                    }
                    Action::AwaitReplicas => {
                        awaits_replicas = true;
                        barrier.await_replicas();
                    }
                    Action::AwaitNone => {
                        awaits_replicas = false;
                        barrier.set_replicated(Lsn::MAX);
                    }
                }
                assert!(barrier.stable() >= stable, "the stable position moved backwards");
                stable = barrier.stable();
                for key in KEYS {
                    waiting.push((barrier.of_key(0, key), changed[usize::try_from(key).unwrap()]));
                }
                let position = barrier.position();
                let safe = match awaits_replicas {
                    true => acknowledged,
                    false => barrier.marks().synced(),
                };
                waiting.retain(|(depends_on, reveals)| {
                    let is_sent = *depends_on <= position;
                    assert!(
                        !is_sent || *reveals <= safe,
                        "history {history}: revealed {reveals} at {position}, but only {safe} is safe"
                    );
                    !is_sent
                });
            }
            // A full sync and its ack release every reply.
            let end = barrier.marks().appended();
            barrier.progress(end, end);
            barrier.set_replicated(end);
            assert!(
                waiting
                    .iter()
                    .all(|(depends_on, _)| *depends_on <= barrier.position())
            );
        }
    }
}
