//! Compares the acks of one node with those of faster nodes.

use std::time::Duration;

use idem_link::Progress;

/// A node is slow once most of its acks have been behind for this long.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// The lagging acks must also outnumber the others by this many, so that one long stall is not enough.
const EXCESS_MIN: u32 = 3;
/// This many prompt acks clear any history.
const EXCESS_MAX: u32 = 8;
/// A node counts as slow for this long without a further lagging ack.
const SLOW_LASTS: Duration = Duration::from_secs(2);

/// Records and heartbeats count apart. A slow disk answers heartbeats promptly, and they would outnumber its syncs.
#[derive(Debug, Default)]
pub(super) struct Pace {
    records: Lane,
    heartbeats: Lane,
    /// The time of the last ack that showed the node to be slow.
    pub(super) slow_at: Option<Duration>,
}

impl Pace {
    /// `sent` is the primary's position, `own` the node's ack, and `rival` the ack to compare it with. A `lag` of zero finds no lagging ack.
    pub(super) fn observe(
        &mut self,
        sent: Progress,
        own: Progress,
        rival: Progress,
        now: Duration,
        lag: Duration,
    ) {
        let positions = [sent, own, rival];
        let lags_with_records = self.records.observe(positions.map(|at| at.lsn.get()), now, lag);
        let lags_with_heartbeats = self
            .heartbeats
            .observe(positions.map(|at| at.read_index), now, lag);
        if lags_with_records || lags_with_heartbeats {
            self.slow_at = Some(now);
        }
    }

    /// The time that the node has needed for a recent record, or zero.
    pub(super) fn record_delay(&self, now: Duration) -> Duration {
        if now - self.records.last_ack_at < SLOW_LASTS {
            self.records.last_delay
        } else {
            Duration::ZERO
        }
    }

    pub(super) fn is_slow(&self, now: Duration) -> bool {
        self.slow_at.is_some_and(|at| now - at < SLOW_LASTS)
    }
}

/// Times one ack at a time.
#[derive(Debug, Default)]
struct Lane {
    sent: u64,
    sample: Option<Sample>,
    /// The end of the last sample.
    last_ack_at: Duration,
    /// The duration of the last sample.
    last_delay: Duration,
    /// The lagging acks minus the prompt ones, since `since`.
    excess: u32,
    since: Duration,
}

#[derive(Debug)]
struct Sample {
    position: u64,
    sent_at: Duration,
    rival_at: Option<Duration>,
}

impl Sample {
    /// Whether an ack that arrives `now` has taken twice as long as the rival's, plus `lag`.
    fn is_behind(&self, now: Duration, lag: Duration) -> bool {
        let Some(rival_at) = self.rival_at else {
            return false;
        };
        // Of two equally slow disks, one can be a whole sync behind the other.
        let rival_delay = rival_at - self.sent_at;
        !lag.is_zero() && now - rival_at > rival_delay + lag
    }
}

impl Lane {
    /// Returns true for an ack that shows the node to be slow.
    fn observe(&mut self, [sent, own, rival]: [u64; 3], now: Duration, lag: Duration) -> bool {
        let mut is_slow = false;
        if let Some(sample) = self.sample.take_if(|sample| own >= sample.position) {
            self.last_ack_at = now;
            self.last_delay = now - sample.sent_at;
            if sample.is_behind(now, lag) {
                if self.excess == 0 {
                    self.since = sample.sent_at;
                }
                self.excess = EXCESS_MAX.min(self.excess + 1);
                is_slow = self.excess >= EXCESS_MIN && now - self.since >= SLOW_AFTER;
            } else {
                self.excess = self.excess.saturating_sub(1);
            }
        }
        // A sample begins only with a new position. The rival's time for an older one is unknown.
        let is_new_position = sent > self.sent;
        self.sent = sent;
        if is_new_position {
            self.sample.get_or_insert(Sample {
                position: sent,
                sent_at: now,
                rival_at: None,
            });
        }
        // An ack can arrive in the tick that begins its sample. The wait for the next tick is not the node's delay.
        if let Some(sample) = &mut self.sample
            && own < sample.position
            && rival >= sample.position
        {
            sample.rival_at.get_or_insert(now);
        }
        is_slow
    }
}
