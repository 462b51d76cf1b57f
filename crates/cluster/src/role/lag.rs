//! The age of a replica's data.
//!
//! A heartbeat does not name the end of the primary's log, and it overtakes the unsent backlog. But a sender with a backlog
//! puts log data between any two heartbeats. Two heartbeats without a record between them therefore show a current replica.

use std::time::Duration;

use idem_protocol::{Lsn, UnixMs};

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// The end of the log at the last heartbeat.
    end: Option<Lsn>,
    /// The primary's time of the last heartbeat that found the replica current.
    current_at: Option<UnixMs>,
}

impl Lag {
    /// `end` is `None` if the replica knows of records that it has not applied.
    pub(super) fn heartbeat(&mut self, time: UnixMs, end: Option<Lsn>) {
        if end.is_some() && end == self.end {
            self.current_at = Some(time);
        }
        self.end = end;
    }

    /// `log_time` is the time of the last applied record. `now` is on the replica's clock, which follows the primary's.
    pub(super) fn at(&self, now: UnixMs, log_time: UnixMs) -> Duration {
        let known = self.current_at.map_or(log_time, |at| at.max(log_time));
        Duration::from_millis(now.get().saturating_sub(known.get()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Lag, Lsn, UnixMs};

    #[test]
    fn heartbeats_do_not_hide_a_backlog() {
        let mut lag = Lag::default();
        for (case, time, end, log_time, expected_ms) in [
            ("first heartbeat", 5000, Some(10), 1000, 4000),
            ("backlog", 5100, Some(20), 2000, 3100),
            ("records wait for space", 5200, None, 2000, 3200),
            ("records still wait", 5300, None, 2000, 3300),
            ("end of the backlog", 5400, Some(30), 3000, 2400),
            ("idle", 5500, Some(30), 3000, 0),
            ("steady writes", 5600, Some(40), 5590, 10),
        ] {
            lag.heartbeat(UnixMs::new(time), end.map(Lsn::new));
            let found = lag.at(UnixMs::new(time), UnixMs::new(log_time));
            assert_eq!(found.as_millis(), expected_ms, "{case}");
        }
    }
}
