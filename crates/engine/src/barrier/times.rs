//! Why no restart takes an expiry back, and the map between lsns and the log's time that ensures it.
//!
//! An expiry has no record of its own, and neither has the end of a hold. Both happen when the clock passes a stored time.
//! But after a restart or a failover, the clock can be earlier than it was. A key that a client has seen expire would then
//! return, or a worker could extend a hold that a resolver has already seen end.
//!
//! The server therefore never decides at a time before that of the log's newest record, and relies on a time only once the
//! log has it:
//!
//! * A reply that reveals such an event waits for the first record whose time has reached it ([`LogTimes::reached_at`]).
//!   If the log has no such record, and the command writes none, the node appends a Clock record.
//! * A tick removes only the entries that had expired at the time of the stable position ([`LogTimes::at`]). A removed
//!   entry leaves no trace, so a miss on it could not know which record to wait for.
//! * A node that cannot append, such as a replica or a primary with a full log, decides at the log's time.
//!
//! Any log that has the awaited record also has its time, so the event stays in the past. The cost is that a read can
//! need a write and a sync, and that no key expires while the log is full.
//!
//! [`LogTimes`] lists the recent records that advanced the time, at most one per millisecond.

use std::collections::VecDeque;

use idem_protocol::{Lsn, UnixMs};

/// The recent advances of the log's time.
#[derive(Clone, Debug)]
pub struct LogTimes {
    /// The log's time before the first step.
    base: UnixMs,
    /// The records that advanced the time. Both fields increase strictly.
    steps: VecDeque<TimeAdvance>,
}

#[derive(Clone, Copy, Debug)]
struct TimeAdvance {
    end: Lsn,
    time: UnixMs,
}

impl LogTimes {
    /// Starts from a stable log whose newest record has `time`.
    pub const fn new(time: UnixMs) -> Self {
        LogTimes {
            base: time,
            steps: VecDeque::new(),
        }
    }

    /// The time of the newest record.
    pub fn newest(&self) -> UnixMs {
        self.steps.back().map_or(self.base, |step| step.time)
    }

    /// A record that ends at `end` was appended.
    pub fn append(&mut self, end: Lsn, time: UnixMs) {
        let newest = self.newest();
        assert!(time >= newest, "the log's time went back from {newest} to {time}");
        if time > newest {
            self.steps.push_back(TimeAdvance { end, time });
        }
    }

    /// Drops the steps at or below `position`. Later queries must not use a lower position.
    pub fn forget(&mut self, position: Lsn) {
        while let Some(step) = self.steps.front().filter(|step| step.end <= position) {
            self.base = step.time;
            self.steps.pop_front();
        }
    }

    /// How much memory the steps take, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.steps.len() * size_of::<TimeAdvance>()
    }

    /// The log's time at `position`.
    pub fn at(&self, position: Lsn) -> UnixMs {
        let passed = self.steps.partition_point(|step| step.end <= position);
        passed
            .checked_sub(1)
            .and_then(|last| self.steps.get(last))
            .map_or(self.base, |step| step.time)
    }

    /// The end of the first record with `time` or a later time. Returns zero if that step was dropped.
    ///
    /// # Panics
    /// If the log's time has not reached `time`.
    pub fn reached_at(&self, time: u64) -> Lsn {
        assert!(
            time <= self.newest().get(),
            "the log's time has not reached {time}"
        );
        if self.base.get() >= time {
            return Lsn::ZERO;
        }
        let first = self.steps.partition_point(|step| step.time.get() < time);
        self.steps.get(first).map_or(Lsn::ZERO, |step| step.end)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares with a list of all records, at every record boundary that was not dropped.
        #[test]
        fn agrees_with_the_list_of_records(
            gaps in proptest::collection::vec((0..3_u64, 1..3_u64), 0..40),
            forgotten in 0..40_usize,
        ) {
            let mut times = LogTimes::new(UnixMs::new(100));
            let mut records = vec![(Lsn::ZERO, UnixMs::new(100))];
            for (gap, bytes) in gaps {
                let (start, last) = *records.last().unwrap();
                let end = start.plus(bytes * 24);
                let time = UnixMs::new(last.get() + gap);
                times.append(end, time);
                records.push((end, time));
            }
            let from = forgotten.min(records.len() - 1);
            times.forget(records[from].0);
            let (_, newest) = *records.last().unwrap();
            prop_assert_eq!(times.newest(), newest);
            for &(end, time) in &records[from..] {
                prop_assert_eq!(times.at(end), time);
            }
            for asked in 0..=newest.get() {
                let by = records.iter().find(|(_, time)| time.get() >= asked).unwrap().0;
                let actual = times.reached_at(asked);
                prop_assert!(actual == by || (by <= records[from].0 && actual == Lsn::ZERO));
            }
        }
    }
}
