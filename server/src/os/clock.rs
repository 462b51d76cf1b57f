//! How the server picks its time. [`idem_protocol::clock`] has the rules and their limits; this header shows where each applies.
//!
//! An operation whose record has expired can run again. A clock that is behind only delays that, but a clock that jumps
//! ahead expires results early, on every node and for good. The server therefore tells four things apart:
//!
//! | term | meaning |
//! |---|---|
//! | wall clock | The machine's date, [`wall_time`]. NTP or an operator can *step* it, and it can be wrong after a boot. |
//! | server's clock | [`Clock`]: a starting value plus the [`boot_time`] since then. Deadlines, holds and the horizon use it. |
//! | offset | The server's clock minus the wall clock. The control file stores it. |
//! | log's time | The time of the newest record. It never goes back, because the engine decides no command at an earlier time. |
//!
//! # While the server runs
//!
//! The boot time counts suspend and ignores steps, so a step changes only the offset. The core measures the offset after
//! each event (`Serving::start_due_work`), and the role state machine has it stored once it has changed by a second. Without
//! that, the next start would make the jump that this run has ignored.
//!
//! # At a start
//!
//! [`Clock::resume`] takes the wall clock, adds the stored offset only if that gives an earlier time, and never starts before
//! the log's time. The control file also has a [`BootMark`]. Within the same boot, that reveals a jump of the wall clock, which
//! then only lowers the offset (`lifecycle/clock.rs`).
//!
//! After a reboot, only the wall clock knows how long the server was down. The result can then be days ahead, and a jump looks
//! just like a long downtime. The next step depends on whether another node can give a second opinion:
//!
//! * **A single primary** has none. If its clock is more than `max-downtime-seconds` past the log's time, and the log has a
//!   live IDEM record, it refuses to start until the operator confirms the date (`lifecycle/clock.rs`, `core/downtime.rs`).
//!   The check precedes the run's first record, which would make the jump permanent. An idle primary logs the time, so
//!   that idleness does not look like downtime (`needs_idle_clock` in `crates/store`). A restore confirms its own date.
//! * **A replica or a cluster node** starts, but *doubts* its clock. Meanwhile it appends no record of its own, and removes
//!   result files only by the log's time (`RoleMachine::trusted_time`). The primary's heartbeats set its clock and end
//!   the doubt (`crates/cluster/src/role/upstream.rs`). It keeps that time as a primary, so a failover causes no jump.
//!   A replica that is promoted while in doubt must pass the check of a single primary (`commands/replication.rs`).
//! * **A cluster node that is elected while in doubt**, as after a restart of all nodes, first takes the lower median of the
//!   voters' times (`crates/cluster/src/role/cluster_node/time_vote.rs`). Three votes outvote one wrong clock, and of two
//!   the earlier wins. The role state machine passes the result, like a heartbeat's time, to [`Clock::set`].
//!
//! # The horizon
//!
//! The vote can be wrong too, but a cluster must resume without an operator. After a stop of more than
//! `max-downtime-seconds`, its new primary therefore does not refuse, but sets the *horizon* to the time of its EpochStart
//! (`long_stop` in `crates/cluster/src/role/cluster_node/tick.rs`). Results may then have expired early. But a BEGIN whose
//! AGE reaches back before the horizon, and that finds no record, is in doubt instead of acquired. [`idem_protocol::horizon`]
//! lists the other events that set the horizon, and [`idem_protocol::idem::keep`] has the rule for BEGIN.
//!
//! # The cost
//!
//! A single server needs an operator after a long outage. Across a reboot, a jump below `max-downtime-seconds` passes as downtime.
//! After a step, the server's clock differs from the wall clock, and INFO shows that as `clock_offset_ms`. A restart ends
//! that difference only if the server's clock was ahead.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use idem_protocol::clock::{BootId, BootMark, after_start};
use idem_protocol::time::UnixMs;

use super::platform::BOOT_CLOCK;

/// The smallest wall clock step that causes a warning, in milliseconds. NTP slewing stays far below it.
const STEP_MS_MIN: i64 = 1_000;

/// The server logs an error if the log's time is more than this many milliseconds ahead of the wall clock at start.
pub const AHEAD_MS_MAX: u64 = 60_000;

/// The monotonic time since boot.
pub fn boot_time() -> Duration {
    let now = rustix::time::clock_gettime(BOOT_CLOCK);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(now.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

/// The wall clock in Unix milliseconds; before 1970 it is 0.
pub fn wall_time() -> UnixMs {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or(Duration::ZERO);
    clamped(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// The server's clock. Its methods take clock readings as arguments, so that tests can control time.
#[derive(Clone, Debug)]
pub struct Clock {
    /// Server time at `origin`.
    base_ms: u64,
    /// [`boot_time`] at the start.
    origin: Duration,
    /// The offset at the last observation: server clock minus wall clock, in milliseconds.
    offset_ms: i64,
}

impl Clock {
    /// Starts the clock. `log_time` is the time of the newest log record.
    pub fn start(wall: UnixMs, log_time: UnixMs, boot: Duration) -> Clock {
        let base_ms = wall.get().max(log_time.get());
        Clock {
            base_ms,
            origin: boot,
            offset_ms: difference(base_ms, wall.get()),
        }
    }

    /// Like [`Clock::start`], for a node with a stored offset.
    pub fn resume(wall: UnixMs, offset_ms: i64, log_time: UnixMs, boot: Duration) -> Clock {
        let mut clock = Clock::start(after_start(wall, offset_ms), log_time, boot);
        // The stored offset is not a step of the wall clock.
        clock.observe_wall(wall, boot);
        clock
    }

    /// Sets the clock to a time that other nodes have confirmed. That time can be earlier than the present one.
    pub fn set(&mut self, time: UnixMs, wall: UnixMs, boot: Duration) {
        *self = Clock {
            base_ms: time.get(),
            origin: boot,
            offset_ms: difference(time.get(), wall.get()),
        };
    }

    /// The offset at the last observation: server clock minus wall clock, in milliseconds.
    pub fn offset_ms(&self) -> i64 {
        self.offset_ms
    }

    /// The time when [`boot_time`] is `boot`.
    pub fn at(&self, boot: Duration) -> UnixMs {
        let passed = u64::try_from(boot.saturating_sub(self.origin).as_millis()).unwrap_or(u64::MAX);
        clamped(self.base_ms.saturating_add(passed))
    }

    /// The clock's starting point, for a machine whose boot is `boot`.
    pub(crate) fn mark(&self, boot: BootId) -> BootMark {
        BootMark::new(boot, self.origin, clamped(self.base_ms))
    }

    /// The time now.
    pub fn now(&self) -> UnixMs {
        self.at(boot_time())
    }

    /// Returns the size in milliseconds of a wall clock step since the last call, if there was one.
    pub fn observe_wall(&mut self, wall: UnixMs, boot: Duration) -> Option<i64> {
        let offset_ms = difference(self.at(boot).get(), wall.get());
        let step = self.offset_ms.saturating_sub(offset_ms);
        self.offset_ms = offset_ms;
        (step.abs() >= STEP_MS_MIN).then_some(step)
    }

    /// Measures the offset again, and logs a step of the wall clock since the last call.
    pub(crate) fn update_offset(&mut self) {
        if let Some(step_ms) = self.observe_wall(wall_time(), boot_time()) {
            tracing::warn!(
                "the wall clock was stepped by {step_ms} ms; deadlines follow the server's own clock, which does not \
                 step ({} ms ahead now)",
                self.ahead_ms()
            );
        }
    }

    /// Milliseconds by which the server clock led the wall clock at the last observation, or 0.
    pub fn ahead_ms(&self) -> u64 {
        // The wall clock reads 0 to 1 ms behind by rounding alone.
        u64::try_from(self.offset_ms).map_or(0, |ahead| if ahead <= 1 { 0 } else { ahead })
    }
}

fn difference(left: u64, right: u64) -> i64 {
    let left = i64::try_from(left).unwrap_or(i64::MAX);
    left.saturating_sub(i64::try_from(right).unwrap_or(i64::MAX))
}

fn clamped(ms: u64) -> UnixMs {
    UnixMs::new(ms.min(UnixMs::MAX.get()))
}

#[cfg(test)]
mod tests {
    use super::{Clock, boot_time};
    use idem_protocol::time::UnixMs;
    use std::time::Duration;

    fn ms(ms: u64) -> UnixMs {
        UnixMs::new(ms)
    }

    #[test]
    fn starts_at_the_larger_and_follows_boot_time() {
        let boot = Duration::from_secs(5);
        for (wall, log, expected) in [(1_000, 0, 1_000), (1_000, 999, 1_000), (1_000, 90_000, 90_000)] {
            let clock = Clock::start(ms(wall), ms(log), boot);
            assert_eq!(clock.at(boot), ms(expected));
            assert_eq!(clock.at(boot + Duration::from_millis(250)), ms(expected + 250));
            // A reading from before the start does not move the clock back.
            assert_eq!(clock.at(Duration::ZERO), ms(expected));
        }
    }

    #[test]
    fn wall_clock_step_is_reported_once_and_ignored() {
        let mut clock = Clock::start(ms(1_000_000), ms(0), Duration::ZERO);
        let at = |seconds: u64| Duration::from_secs(seconds);
        assert_eq!(clock.observe_wall(ms(1_001_000), at(1)), None);
        assert_eq!(clock.observe_wall(ms(1_002_400), at(2)), None);
        assert_eq!(clock.observe_wall(ms(403_000), at(3)), Some(-600_400));
        assert_eq!(clock.ahead_ms(), 600_000);
        assert_eq!(clock.at(at(3)), ms(1_003_000));
        assert_eq!(clock.observe_wall(ms(404_000), at(4)), None);
        assert_eq!(clock.observe_wall(ms(1_005_000), at(5)), Some(600_000));
        assert_eq!(clock.ahead_ms(), 0);
    }

    #[test]
    fn ahead_at_the_start() {
        assert_eq!(
            Clock::start(ms(1_000), ms(91_000), Duration::ZERO).ahead_ms(),
            90_000
        );
        assert_eq!(Clock::start(ms(1_000), ms(500), Duration::ZERO).ahead_ms(), 0);
    }

    #[test]
    fn saturates_at_the_maximum_time() {
        let clock = Clock::start(UnixMs::MAX, ms(0), Duration::ZERO);
        assert_eq!(clock.at(Duration::MAX), UnixMs::MAX);
        assert!(boot_time() > Duration::ZERO);
    }
}
