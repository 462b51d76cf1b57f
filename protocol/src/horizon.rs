//! The horizon: the time before which the log may be incomplete.
//!
//! After a restore, a missing key may belong to an operation that has run. A BEGIN that states the age of its operation
//! is therefore in doubt if the operation was created before the horizon ([`crate::idem::keep`]).
//!
//! An outage sets the horizon at its end, although no operation can have run after its start. Only the operator knows that
//! start, and the likely mistake is to name the backup's time instead. Such a horizon therefore stores when its last
//! surviving record was written, and [`Horizon::lowered`] refuses an earlier start. That time is never before an earlier
//! horizon of the same log, so lowering one horizon cannot uncover the loss that another has marked.

use crate::{Lsn, UnixMs};

/// A lowered horizon is this long after the start of the outage. It allows for late commands and wrong ages.
pub const OUTAGE_MARGIN_MS: u64 = 60_000;

/// The time before which the log may be incomplete, and the event that has set it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Horizon {
    /// The time on the server's clock.
    pub time: UnixMs,
    /// The event.
    pub cause: HorizonCause,
    /// The time of the last record that has survived the outage. `None` if operations can have run until `time`.
    pub survived: Option<UnixMs>,
}

/// The reason why the start of an outage cannot lower a horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotLowered {
    /// The horizon is not known to mark an outage.
    NoOutage,
    /// The server still wrote a record at this later time.
    StillServed(UnixMs),
}

impl Horizon {
    /// The horizon of an event until which the server has served, such as a flush.
    pub const fn fixed(time: UnixMs, cause: HorizonCause) -> Horizon {
        Horizon {
            time,
            cause,
            survived: None,
        }
    }

    /// The horizon of a shard that adopts slots at `time`. The shard's last record says nothing about the outage of the
    /// replaced shard, so it keeps the bound of its `own` horizon.
    pub fn of_adoption(time: UnixMs, own: Option<Horizon>) -> Horizon {
        Horizon {
            time,
            cause: HorizonCause::Adoption,
            survived: Some(own.map_or(UnixMs::ZERO, |own| own.survived.unwrap_or(own.time))),
        }
    }

    /// The later of two horizons, which can never be [lowered](Horizon::lowered) below the earlier one.
    #[must_use]
    pub fn join(self, other: Horizon) -> Horizon {
        let (later, earlier) = if other.time > self.time {
            (other, self)
        } else {
            (self, other)
        };
        Horizon {
            survived: later.survived.map(|survived| survived.max(earlier.time)),
            ..later
        }
    }

    /// The horizon if no server has served from `down_since` until this horizon. It is never later than this one.
    ///
    /// # Errors
    /// The log contradicts `down_since`, or the horizon is later and does not mark an outage.
    pub fn lowered(self, down_since: UnixMs) -> Result<Horizon, NotLowered> {
        let time = UnixMs::new(down_since.get() + OUTAGE_MARGIN_MS).min(self.time);
        match self.survived {
            Some(survived) if down_since < survived => Err(NotLowered::StillServed(survived)),
            None if time < self.time => Err(NotLowered::NoOutage),
            _ => Ok(Horizon { time, ..self }),
        }
    }
}

/// The part of an EpochStart which says that the log may have lost records. The record's time becomes the horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Loss {
    /// The event.
    pub cause: HorizonCause,
    /// The time of the preceding record. It is zero for a new deployment, whose log cannot contradict the start of an outage.
    pub survived: UnixMs,
}

impl Loss {
    /// The loss that an EpochStart at `lsn` carries. Its node knows of the cause `due`, and the log ends at `log_time`.
    pub fn of_epoch(due: Option<HorizonCause>, lsn: Lsn, log_time: UnixMs) -> Option<Loss> {
        let cause = due.or((lsn == Lsn::ZERO).then_some(HorizonCause::NewDeployment))?;
        let survived = match cause {
            HorizonCause::NewDeployment => UnixMs::ZERO,
            _ => log_time,
        };
        Some(Loss { cause, survived })
    }

    /// The horizon that an EpochStart at `time` sets.
    pub fn horizon(self, time: UnixMs) -> Horizon {
        Horizon {
            time,
            cause: self.cause,
            survived: Some(self.survived),
        }
    }
}

/// An event that sets the horizon. The numbers are the bytes on disk, and 0 stands for no horizon.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HorizonCause {
    /// The log has begun. It may replace one that was lost.
    NewDeployment = 1,
    /// A restored directory was started for the first time.
    Restore = 2,
    /// A shard has taken slots from a shard that was replaced.
    Adoption = 3,
    /// `FAILOVER FORCE` has made a primary without comparing the logs.
    ForcedFailover = 4,
    /// `REPLICAOF NO ONE` has promoted a replica.
    Promotion = 5,
    /// `FLUSHALL` or `FLUSHDB` has removed IDEM records.
    Flush = 6,
    /// An operator has sent `HORIZON SET`.
    Operator = 7,
    /// `walctl merge` has sent `HORIZON RAISE`, because it has found records that the log lacks.
    Merge = 8,
    /// A cluster has resumed more than `max-downtime-seconds` after its log's time. Its clocks may have jumped.
    LongStop = 9,
}

impl HorizonCause {
    /// All causes in ascending order.
    pub const ALL: [HorizonCause; 9] = [
        HorizonCause::NewDeployment,
        HorizonCause::Restore,
        HorizonCause::Adoption,
        HorizonCause::ForcedFailover,
        HorizonCause::Promotion,
        HorizonCause::Flush,
        HorizonCause::Operator,
        HorizonCause::Merge,
        HorizonCause::LongStop,
    ];

    /// The word that INFO and the tools print.
    pub const fn word(self) -> &'static str {
        match self {
            HorizonCause::NewDeployment => "new_deployment",
            HorizonCause::Restore => "restore",
            HorizonCause::Adoption => "adoption",
            HorizonCause::ForcedFailover => "forced_failover",
            HorizonCause::Promotion => "promotion",
            HorizonCause::Flush => "flush",
            HorizonCause::Operator => "operator",
            HorizonCause::Merge => "merge",
            HorizonCause::LongStop => "long_stop",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Horizon, HorizonCause, Loss, NotLowered, OUTAGE_MARGIN_MS, UnixMs};

    fn minute(number: u64) -> UnixMs {
        UnixMs::new(number * OUTAGE_MARGIN_MS)
    }

    fn restore(survived: UnixMs) -> Horizon {
        let cause = HorizonCause::Restore;
        Loss { cause, survived }.horizon(minute(30))
    }

    #[test]
    fn only_an_outage_with_a_known_last_record_is_lowered() {
        let lowered = |horizon: Horizon, since| horizon.lowered(minute(since)).map(|horizon| horizon.time);
        let known = restore(minute(10));
        assert_eq!(lowered(known, 9), Err(NotLowered::StillServed(minute(10))));
        assert_eq!(lowered(known, 10), Ok(minute(11)));
        assert_eq!(lowered(known, 40), Ok(minute(30)));
        let flush = Horizon::fixed(minute(30), HorizonCause::Flush);
        assert_eq!(lowered(flush, 10), Err(NotLowered::NoOutage));
        assert_eq!(lowered(flush, 40), Ok(minute(30)));
    }

    #[test]
    fn a_later_horizon_keeps_the_loss_of_an_earlier_one() {
        let (known, merge) = (
            restore(minute(10)),
            Horizon::fixed(minute(20), HorizonCause::Merge),
        );
        let adopted = Horizon::of_adoption(minute(30), Some(merge));
        for joined in [known.join(merge), merge.join(known), adopted] {
            assert_eq!((joined.time, joined.survived), (minute(30), Some(minute(20))));
            assert_eq!(joined.join(merge), joined);
        }
    }
}
