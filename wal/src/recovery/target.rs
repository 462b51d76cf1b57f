//! How far a log is wanted: to its end, or as it was at an earlier moment.

use idem_protocol::wal::RawRecord;
use idem_protocol::{Lsn, UnixMs};

/// A limit in the stream of records. Neither lsns nor times ever go back, so what is within it is always a beginning.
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
    /// Whether what ends at `end`, and whose newest record is of `time`, is within the limit.
    pub fn includes(self, end: Lsn, time: UnixMs) -> bool {
        match self {
            RecoveryTarget::End => true,
            RecoveryTarget::Lsn(limit) => end <= limit,
            RecoveryTarget::Time(limit) => time <= limit,
        }
    }

    /// Whether a record is within the limit, whole.
    pub fn includes_record(self, raw: &RawRecord<'_>) -> bool {
        self.includes(raw.end(), raw.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_an_end_position_or_a_time_that_still_belongs_to_it() {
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
