//! The horizon: the time before which the log may be incomplete.
//!
//! After a restore, a missing key may belong to an operation that has run. A BEGIN that states the age of its operation
//! is therefore in doubt if the operation was created before the horizon ([`crate::idem::keep`]).

use crate::{Lsn, UnixMs};

/// The time before which the log may be incomplete, and the event that has set it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Horizon {
    /// The time on the server's clock.
    pub time: UnixMs,
    /// The event.
    pub cause: HorizonCause,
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
    /// The server ran with `appendfsync everysec`, and did not shut down cleanly.
    UncleanStop = 7,
    /// An operator has sent `HORIZON SET`.
    Operator = 8,
}

impl HorizonCause {
    /// All causes in ascending order.
    pub const ALL: [HorizonCause; 8] = [
        HorizonCause::NewDeployment,
        HorizonCause::Restore,
        HorizonCause::Adoption,
        HorizonCause::ForcedFailover,
        HorizonCause::Promotion,
        HorizonCause::Flush,
        HorizonCause::UncleanStop,
        HorizonCause::Operator,
    ];

    /// The cause that an EpochStart at `lsn` carries, if `due` is the one that its node knows of.
    pub fn of_epoch(due: Option<HorizonCause>, lsn: Lsn) -> Option<HorizonCause> {
        due.or((lsn == Lsn::ZERO).then_some(HorizonCause::NewDeployment))
    }

    /// The word that INFO and the tools print.
    pub const fn word(self) -> &'static str {
        match self {
            HorizonCause::NewDeployment => "new_deployment",
            HorizonCause::Restore => "restore",
            HorizonCause::Adoption => "adoption",
            HorizonCause::ForcedFailover => "forced_failover",
            HorizonCause::Promotion => "promotion",
            HorizonCause::Flush => "flush",
            HorizonCause::UncleanStop => "unclean_stop",
            HorizonCause::Operator => "operator",
        }
    }
}
