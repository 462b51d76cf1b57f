//! Records slow commands and slow log syncs for `SLOWLOG` and `LATENCY`.

use idem_protocol::UnixMs;
use idem_protocol::command::{self, Flags};
use idem_protocol::resp::Args;

use super::latency::{Latency, LatencyEvent};
use super::slowlog::SlowLog;
use crate::config::Thresholds;

/// The slow log and the latency history.
#[derive(Debug, Default)]
pub struct Monitoring {
    thresholds: Thresholds,
    slowlog: SlowLog,
    latency: Latency,
}

impl Monitoring {
    pub(crate) fn slowlog_mut(&mut self) -> &mut SlowLog {
        &mut self.slowlog
    }

    pub(crate) fn latency_mut(&mut self) -> &mut Latency {
        &mut self.latency
    }

    /// Changes the options. A shorter slow log drops its oldest entries immediately.
    pub fn set_thresholds(&mut self, thresholds: Thresholds) {
        self.thresholds = thresholds;
        self.slowlog.limit(thresholds.slowlog_entries);
    }

    /// The shortest duration worth recording, in microseconds. `None` means that commands need not be timed.
    pub fn threshold_usec(&self) -> Option<u64> {
        match (
            self.thresholds.slowlog_usec,
            self.thresholds.latency_ms.saturating_mul(1000),
        ) {
            (slowlog, 0) => slowlog,
            (slowlog, latency) => Some(latency.min(slowlog.unwrap_or(u64::MAX))),
        }
    }

    /// Records a command that took `usec` microseconds. `address` and `name` identify its client.
    pub fn record_command(&mut self, args: Args<'_>, usec: u64, now: UnixMs, address: String, name: &[u8]) {
        // As in Redis, an unknown command gets no entry. Any of its words can be a password.
        if self.thresholds.slowlog_usec.is_some_and(|min| usec >= min) && command::resolve(args).is_ok() {
            let (seconds, entries_max) = (now.get() / 1000, self.thresholds.slowlog_entries);
            self.slowlog.push(args, usec, seconds, address, name, entries_max);
        }
        let event = match command::lookup(args.name()) {
            Some(spec) if spec.flags.contains(Flags::FAST) => LatencyEvent::FastCommand,
            _ => LatencyEvent::Command,
        };
        self.record_latency(event, usec, now);
    }

    /// Records a log sync that took `usec` microseconds.
    pub fn record_sync(&mut self, usec: u64, now: UnixMs) {
        self.record_latency(LatencyEvent::WalSync, usec, now);
    }

    fn record_latency(&mut self, event: LatencyEvent, usec: u64, now: UnixMs) {
        let ms = usec / 1000;
        if self.thresholds.latency_ms != 0 && ms >= self.thresholds.latency_ms {
            self.latency.record(event, now.get() / 1000, ms);
        }
    }
}
