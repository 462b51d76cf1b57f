//! The lead of a replica's clock over its primary's. After a promotion, deadlines and holds would end early by that lead.
//!
//! A heartbeat that has waited in a socket or a queue looks like a lead too. Such heartbeats arrive in a burst, so a lead
//! counts once two heartbeats at different times have shown it. A lasting delay also sets the clock back, which is safe.

use std::time::Duration;

/// The heartbeats within this time belong to one burst.
const GAP_MIN: Duration = Duration::from_millis(50);

/// The leads that the heartbeats of one link have shown.
#[derive(Debug, Default)]
pub struct Lead {
    /// The start of the last burst, and the lowest lead in milliseconds that it has left.
    last: Option<(Duration, u64)>,
}

impl Lead {
    /// The replica's new time, after a heartbeat with `primary_ms` has arrived at `own_ms`. A link's first heartbeat
    /// `is_fresh`, because no data precedes it.
    pub fn correct(&mut self, primary_ms: u64, own_ms: u64, is_fresh: bool, now: Duration) -> u64 {
        let lead_ms = own_ms.saturating_sub(primary_ms);
        let (at, lowest_ms) = self
            .last
            .map_or((now, lead_ms), |(at, last_ms)| (at, lead_ms.min(last_ms)));
        let proven_ms = if is_fresh {
            lead_ms
        } else if now >= at + GAP_MIN {
            lowest_ms
        } else {
            // The burst keeps its start. Reads can cause heartbeats without any gap.
            self.last = Some((at, lowest_ms));
            return own_ms.max(primary_ms);
        };
        self.last = Some((now, lead_ms - proven_ms));
        own_ms.max(primary_ms) - proven_ms
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Lead};

    /// Each heartbeat has its arrival and the primary's time. The replica's clock gains `gain_ms` after the first one.
    /// Returns the replica's offset to the true time at the end.
    fn offset_ms(gain_ms: u64, heartbeats: &[(u64, u64)]) -> i64 {
        let (mut lead, mut offset_ms) = (Lead::default(), gain_ms.cast_signed());
        lead.correct(10_000, 10_000, true, Duration::from_secs(10));
        for &(at_ms, primary_ms) in heartbeats {
            let own_ms = at_ms.saturating_add_signed(offset_ms);
            let new_ms = lead.correct(primary_ms, own_ms, false, Duration::from_millis(at_ms));
            offset_ms = new_ms.cast_signed() - at_ms.cast_signed();
        }
        offset_ms
    }

    #[test]
    fn two_heartbeats_correct_any_lead() {
        for gain_ms in [0, 1, 180, 251, 3_600_000] {
            assert_eq!(offset_ms(gain_ms, &[(10_100, 10_100), (10_200, 10_200)]), 0);
        }
    }

    #[test]
    fn heartbeats_at_any_rate_correct_a_lead() {
        for gap_ms in 1..=100 {
            let heartbeats = (10_001..=10_300).step_by(gap_ms).map(|at_ms| (at_ms, at_ms));
            assert_eq!(offset_ms(5000, &Vec::from_iter(heartbeats)), 0, "{gap_ms}");
        }
    }

    #[test]
    fn late_heartbeats_do_not_set_the_clock_back() {
        assert_eq!(
            offset_ms(0, &[(10_190, 10_100), (10_200, 10_200), (10_390, 10_300)]),
            0
        );
        assert_eq!(
            offset_ms(0, &[(15_000, 10_100), (15_001, 10_200), (15_002, 10_300)]),
            0
        );
    }
}
