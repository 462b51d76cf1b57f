//! Detects slow commands cheaply.
//!
//! Reading the precise clock costs 35 to 50 ns, a tenth of a pipelined GET. The coarse clock costs 5 ns and advances
//! once per kernel tick, usually 4 ms. A slow command spans a tick, unless a hypervisor delays that tick. The stopwatch
//! therefore reads the precise clock only after the coarse clock has advanced.
//!
//! A measurement is never too short. It can include earlier commands of the same pipeline, but less than one tick of
//! them. With a limit below two ticks, the stopwatch measures every command precisely.

use std::time::Duration;

use rustix::time::{Timespec, clock_getres, clock_gettime};

use crate::os::clock::boot_time;
use crate::os::platform::COARSE_CLOCK;

/// The smallest limit, in ticks, for which the coarse clock is accurate enough.
const TICKS_MIN: u32 = 2;

/// Times the commands in one time slice of a connection.
#[derive(Debug)]
pub(crate) struct Stopwatch {
    /// The smallest limit that uses the coarse clock.
    coarse_limit_min: Duration,
    /// The last precise reading, as [`boot_time`].
    last_reading: Duration,
    /// The coarse clock at that reading.
    tick: Duration,
}

/// The timing of one command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lap {
    /// [`boot_time`] after the command, if the stopwatch read the precise clock.
    pub(crate) ended: Option<Duration>,
    /// The command's duration, if it reached the limit.
    pub(crate) took: Option<Duration>,
}

impl Stopwatch {
    /// Starts timing. `boot` is the current [`boot_time`], and `tick_length` comes from [`tick_length`].
    pub(crate) fn begin(boot: Duration, tick_length: Duration) -> Stopwatch {
        Stopwatch {
            coarse_limit_min: tick_length.saturating_mul(TICKS_MIN),
            last_reading: boot,
            tick: last_tick(),
        }
    }

    /// Ends the timing of one command and starts the next.
    pub(crate) fn lap(&mut self, limit: Duration) -> Lap {
        if limit >= self.coarse_limit_min {
            let tick = last_tick();
            if tick == self.tick {
                return Lap::default();
            }
            self.tick = tick;
        }
        let ended = boot_time();
        let took = ended.saturating_sub(self.last_reading);
        self.last_reading = ended;
        Lap {
            ended: Some(ended),
            took: (took >= limit).then_some(took),
        }
    }
}

/// The resolution of the coarse clock.
pub(crate) fn tick_length() -> Duration {
    duration(clock_getres(COARSE_CLOCK))
}

fn last_tick() -> Duration {
    duration(clock_gettime(COARSE_CLOCK))
}

fn duration(time: Timespec) -> Duration {
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    Duration::new(seconds, nanos)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Lap, Stopwatch, boot_time, last_tick, tick_length};

    #[test]
    fn measures_a_slow_command() {
        let tick = tick_length();
        assert!(tick > Duration::ZERO && tick < Duration::from_secs(1), "{tick:?}");
        for limit in [tick * 2, tick * 3, tick / 2, Duration::ZERO] {
            let began = boot_time();
            let mut watch = Stopwatch::begin(began, tick);
            std::thread::sleep(limit);
            while limit >= tick * 2 && last_tick() == watch.tick {}
            let took = watch.lap(limit).took.expect("it took the limit");
            assert!(took >= limit && took <= boot_time() - began, "{took:?}");
        }
    }

    #[test]
    fn reads_the_precise_clock_once_per_tick() {
        let mut watch = Stopwatch::begin(boot_time(), tick_length());
        let mut readings = 0;
        while readings < 10 {
            let before = watch.tick;
            let is_read = watch.lap(Duration::from_secs(3600)) != Lap::default();
            assert_eq!(is_read, watch.tick != before);
            readings += u32::from(is_read);
        }
        // A limit below two ticks needs a precise reading for every command.
        assert!((0..100).all(|_| watch.lap(Duration::from_nanos(1)).ended.is_some()));
    }
}
