//! The target of point-in-time recovery.

use idem_protocol::wal::RawRecord;
use idem_protocol::{Lsn, UnixMs};

/// A limit in the log. Lsns and times never decrease, so a target always selects a prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecoveryTarget {
    /// The end of the log.
    #[default]
    End,
    /// Records that end at or below this position.
    Lsn(Lsn),
    /// Records of this time or earlier.
    Time(UnixMs),
}

impl RecoveryTarget {
    /// Whether a record or snapshot with this end lsn and time is within the target.
    pub fn includes(self, end: Lsn, time: UnixMs) -> bool {
        match self {
            RecoveryTarget::End => true,
            RecoveryTarget::Lsn(limit) => end <= limit,
            RecoveryTarget::Time(limit) => time <= limit,
        }
    }

    /// Whether the whole record is within the target.
    pub fn includes_record(self, raw: &RawRecord<'_>) -> bool {
        self.includes(raw.end(), raw.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_inclusive() {
        let (lsn, time) = (
            |n| RecoveryTarget::Lsn(Lsn::new(n)),
            |n| RecoveryTarget::Time(UnixMs::new(n)),
        );
        for (until, expected) in [
            (RecoveryTarget::End, true),
            (lsn(99), false),
            (lsn(100), true),
            (time(6), false),
            (time(7), true),
        ] {
            assert_eq!(
                until.includes(Lsn::new(100), UnixMs::new(7)),
                expected,
                "{until:?}"
            );
        }
    }
}
