//! Measures the downtime of a node whose machine has not rebooted.
//!
//! The server's clock is a starting value plus the machine's *boot clock*, which counts on while no server runs. One pair of
//! readings therefore gives the server's time for the rest of that boot, and it need not be taken at the stop, which may be a crash.
//!
//! The measurement can be short: a boot clock stands still in a paused virtual machine, and goes back in a reverted one. Clones of
//! one machine also share its boot id. A start therefore uses the measurement only to choose an *earlier* time than the wall
//! clock's, which keeps records longer.

use std::time::Duration;

use super::{OFFSET_STEP_MS, after_start};
use crate::UnixMs;

/// Names one boot clock. Readings with different ids cannot be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BootId(pub [u8; 16]);

/// The server's clock and the boot clock at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BootMark {
    /// The boot clock that was read.
    pub boot: BootId,
    /// Its reading.
    pub uptime_ms: u64,
    /// The server's clock.
    pub time: UnixMs,
}

impl BootMark {
    /// The mark of a server whose clock shows `time` when the clock of `boot` shows `uptime`.
    pub fn new(boot: BootId, uptime: Duration, time: UnixMs) -> BootMark {
        BootMark {
            boot,
            uptime_ms: milliseconds(uptime),
            time,
        }
    }

    /// The server's time at `uptime` of the same boot. `None` before the mark, which must then come from another machine.
    fn time_ms_at(self, uptime_ms: u64) -> Option<u64> {
        let passed_ms = uptime_ms.checked_sub(self.uptime_ms)?;
        Some(self.time.get().saturating_add(passed_ms))
    }

    /// Whether a node must replace its `stored` mark with this one, because that no longer gives its time.
    pub fn outdates(self, stored: Option<BootMark>) -> bool {
        stored
            .filter(|stored| stored.boot == self.boot)
            .and_then(|stored| stored.time_ms_at(self.uptime_ms))
            .is_none_or(|time_ms| time_ms.abs_diff(self.time.get()) >= OFFSET_STEP_MS)
    }

    /// The offset that undoes a jump of the wall clock since this mark, if there was one. `uptime` must be of the mark's boot.
    ///
    /// [`after_start`] gives an earlier time with that offset than with `stored_offset_ms`.
    pub fn offset_after_jump(self, uptime: Duration, wall: UnixMs, stored_offset_ms: i64) -> Option<i64> {
        let measured_ms = self.time_ms_at(milliseconds(uptime))?;
        let jump_ms = after_start(wall, stored_offset_ms)
            .get()
            .saturating_sub(measured_ms);
        // A stored mark may be outdated by less than a step.
        measured_ms
            .checked_signed_diff(wall.get())
            .filter(|_| jump_ms >= OFFSET_STEP_MS)
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(boot: u8, uptime_ms: u64, time_ms: u64) -> BootMark {
        BootMark::new(
            BootId([boot; 16]),
            Duration::from_millis(uptime_ms),
            UnixMs::new(time_ms),
        )
    }

    #[test]
    fn a_start_takes_the_measured_time_only_if_it_is_earlier() {
        let stored = mark(1, 50_000, 1_000_000);
        for (cause, uptime_ms, wall_ms, stored_offset_ms, expected_ms) in [
            ("both clocks agree", 60_000, 1_010_000, 0, 1_010_000),
            ("less than a step", 60_000, 1_010_999, 0, 1_010_999),
            ("a jump", 60_000, 1_610_000, 0, 1_010_000),
            (
                "a jump after an earlier step",
                60_000,
                1_610_000,
                -5000,
                1_010_000,
            ),
            (
                "a jump of a clock that was behind",
                60_000,
                1_610_000,
                5000,
                1_010_000,
            ),
            (
                "the offset explains the difference",
                60_000,
                1_610_000,
                -600_000,
                1_010_000,
            ),
            ("a step back", 60_000, 400_000, 0, 400_000),
            (
                "a clone that has run for longer",
                9_000_000,
                1_010_000,
                0,
                1_010_000,
            ),
            ("a clone that has run for less", 49_999, 1_610_000, 0, 1_610_000),
        ] {
            let wall = UnixMs::new(wall_ms);
            let offset_ms =
                stored.offset_after_jump(Duration::from_millis(uptime_ms), wall, stored_offset_ms);
            let time = after_start(wall, offset_ms.unwrap_or(stored_offset_ms));
            assert_eq!(time.get(), expected_ms, "{cause}");
        }
    }

    #[test]
    fn a_mark_lasts_until_a_reboot_or_a_change_of_the_clock() {
        let stored = mark(1, 50_000, 1_000_000);
        assert!(stored.outdates(None));
        for (present, expected) in [
            (mark(1, 9_050_000, 10_000_999), false),
            (mark(1, 60_000, 1_011_000), true),
            (mark(1, 60_000, 1_009_000), true),
            (mark(1, 40_000, 990_000), true),
            (mark(2, 60_000, 1_010_000), true),
        ] {
            assert_eq!(present.outdates(Some(stored)), expected, "{present:?}");
        }
    }
}
