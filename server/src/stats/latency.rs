//! The latency spikes that `LATENCY` reports.
//!
//! A spike is a command or log sync that took at least `latency-monitor-threshold`. Each event keeps the worst spike
//! per second, for the last [`SAMPLES_MAX`] seconds that had one.

use std::collections::VecDeque;

/// Samples kept per event, as in Redis.
pub const SAMPLES_MAX: usize = 160;

/// The source of a spike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LatencyEvent {
    /// A command without the `fast` flag.
    Command,
    /// A command with the `fast` flag. A spike here points to an overloaded machine.
    FastCommand,
    /// A log sync. It delayed every reply that waited for it.
    WalSync,
}

impl LatencyEvent {
    /// All events.
    pub const ALL: [LatencyEvent; 3] = [
        LatencyEvent::Command,
        LatencyEvent::FastCommand,
        LatencyEvent::WalSync,
    ];

    /// The name in `LATENCY` commands.
    pub const fn name(self) -> &'static str {
        match self {
            LatencyEvent::Command => "command",
            LatencyEvent::FastCommand => "fast-command",
            LatencyEvent::WalSync => "wal-sync",
        }
    }

    /// Looks up an event by name.
    pub fn by_name(name: &[u8], ignore_case: bool) -> Option<LatencyEvent> {
        LatencyEvent::ALL.into_iter().find(|event| {
            let known = event.name().as_bytes();
            known == name || (ignore_case && known.eq_ignore_ascii_case(name))
        })
    }
}

/// The worst spike within one second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// Unix seconds.
    pub seconds: u64,
    /// The duration in milliseconds.
    pub ms: u64,
}

/// The history of one event.
#[derive(Clone, Debug, Default)]
pub struct Series {
    samples: VecDeque<Sample>,
    worst_ms: u64,
}

impl Series {
    /// The samples, oldest first.
    pub fn samples(&self) -> impl ExactSizeIterator<Item = Sample> {
        self.samples.iter().copied()
    }

    /// The newest sample.
    pub fn latest(&self) -> Option<Sample> {
        self.samples.back().copied()
    }

    /// The worst spike since the last reset, even if its sample was dropped.
    pub fn worst_ms(&self) -> u64 {
        self.worst_ms
    }

    fn record(&mut self, seconds: u64, ms: u64) {
        self.worst_ms = self.worst_ms.max(ms);
        match self.samples.back_mut() {
            Some(last) if last.seconds == seconds => last.ms = last.ms.max(ms),
            _ => {
                if self.samples.len() == SAMPLES_MAX {
                    self.samples.pop_front();
                }
                self.samples.push_back(Sample { seconds, ms });
            }
        }
    }
}

/// The histories of all events.
#[derive(Clone, Debug, Default)]
pub struct Latency([Series; LatencyEvent::ALL.len()]);

impl Latency {
    /// The history of `event`, or `None` if it is empty.
    pub fn series(&self, event: LatencyEvent) -> Option<&Series> {
        Some(&self.0[event as usize]).filter(|series| !series.samples.is_empty())
    }

    /// Records a spike of `ms` milliseconds at the Unix time `seconds`.
    pub fn record(&mut self, event: LatencyEvent, seconds: u64, ms: u64) {
        self.0[event as usize].record(seconds, ms);
    }

    /// Clears the history of `event`.
    pub fn reset(&mut self, event: LatencyEvent) {
        self.0[event as usize] = Series::default();
    }
}

#[cfg(test)]
mod tests {
    use super::{Latency, LatencyEvent, SAMPLES_MAX, Sample};

    #[test]
    fn the_worst_of_each_second_is_kept() {
        let mut latency = Latency::default();
        assert!(latency.series(LatencyEvent::Command).is_none());
        for (seconds, ms) in [(10, 5), (10, 7), (10, 6), (12, 3)] {
            latency.record(LatencyEvent::Command, seconds, ms);
        }
        let series = latency.series(LatencyEvent::Command).unwrap();
        let expected = [Sample { seconds: 10, ms: 7 }, Sample { seconds: 12, ms: 3 }];
        assert_eq!(series.samples().collect::<Vec<_>>(), expected);
        assert_eq!((series.latest(), series.worst_ms()), (Some(expected[1]), 7));
        assert!(latency.series(LatencyEvent::WalSync).is_none());
        latency.reset(LatencyEvent::Command);
        assert!(latency.series(LatencyEvent::Command).is_none());
    }

    #[test]
    fn old_samples_are_dropped_but_the_maximum_is_kept() {
        let mut latency = Latency::default();
        latency.record(LatencyEvent::WalSync, 0, 99);
        for seconds in 1..1000 {
            latency.record(LatencyEvent::WalSync, seconds, 1);
        }
        let series = latency.series(LatencyEvent::WalSync).unwrap();
        assert_eq!(series.samples().len(), SAMPLES_MAX);
        assert_eq!(series.worst_ms(), 99);
        assert_eq!(series.samples().map(|sample| sample.seconds).min(), Some(840));
    }

    #[test]
    fn events_are_found_by_name() {
        for event in LatencyEvent::ALL {
            let name = event.name();
            assert_eq!(LatencyEvent::by_name(name.as_bytes(), false), Some(event));
            let upper = name.to_ascii_uppercase();
            assert_eq!(LatencyEvent::by_name(upper.as_bytes(), false), None);
            assert_eq!(LatencyEvent::by_name(upper.as_bytes(), true), Some(event));
        }
        assert_eq!(LatencyEvent::by_name(b"fork", true), None);
    }
}
