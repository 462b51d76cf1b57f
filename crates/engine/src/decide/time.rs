//! Converts time arguments to deadlines.
//!
//! Records contain only absolute times. A relative time is converted once, using the decision's `now`.

use idem_protocol::command::args::{is, parse_i64};
use idem_protocol::command::errors::{self, Text};
use idem_protocol::resp::Args;
use idem_protocol::{Deadline, UnixMs};

use crate::view::View;

/// The unit of a time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Seconds,
    Milliseconds,
}

impl Unit {
    /// Converts milliseconds to this unit. As in Redis, seconds are rounded to the nearest.
    pub(super) fn count(self, ms: i64) -> i64 {
        match self {
            Unit::Milliseconds => ms,
            Unit::Seconds => ms.saturating_add(500) / 1000,
        }
    }
}

/// The origin of a time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Base {
    /// The decision's time.
    Now,
    /// The Unix epoch.
    Epoch,
}

impl Base {
    pub(super) fn ms(self, now: UnixMs) -> i64 {
        match self {
            Base::Now => i64::try_from(now.get()).expect("a time has 48 bits"),
            Base::Epoch => 0,
        }
    }
}

/// Converts `time` to Unix milliseconds, or fails on overflow. The result may be negative or in the past.
pub(super) fn absolute(time: i64, unit: Unit, base: i64, command: &str) -> Result<i64, Text> {
    let factor = if unit == Unit::Seconds { 1000 } else { 1 };
    time.checked_mul(factor)
        .and_then(|ms| ms.checked_add(base))
        .ok_or_else(|| errors::invalid_expire_time(command))
}

/// An expiry option of `SET`, or the time argument of `SETEX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Expiry<'c> {
    pub(super) unit: Unit,
    pub(super) base: Base,
    /// The unparsed argument.
    pub(super) time: &'c [u8],
}

impl<'c> Expiry<'c> {
    /// Parses `EX`, `PX`, `EXAT` or `PXAT` at argument `at`. Returns `None` for another word or a missing value.
    pub(super) fn option(args: Args<'c>, at: usize) -> Option<Expiry<'c>> {
        let word = args.get(at)?;
        let (unit, base) = [
            ("EX", Unit::Seconds, Base::Now),
            ("PX", Unit::Milliseconds, Base::Now),
            ("EXAT", Unit::Seconds, Base::Epoch),
            ("PXAT", Unit::Milliseconds, Base::Epoch),
        ]
        .into_iter()
        .find_map(|(known, unit, base)| is(word, known).then_some((unit, base)))?;
        let time = args.get(at + 1)?;
        Some(Expiry { unit, base, time })
    }

    /// A command may repeat one expiry option, but may not mix different ones.
    pub(super) fn is_same_option(self, other: Expiry<'_>) -> bool {
        (self.unit, self.base) == (other.unit, other.base)
    }

    /// Computes the deadline. An absolute time may be in the past. Zero and negative values are errors.
    pub(super) fn deadline(self, command: &str, view: &View<'_>) -> Result<Deadline, Text> {
        let time = parse_i64(self.time).ok_or_else(errors::not_an_integer)?;
        if time <= 0 {
            return Err(errors::invalid_expire_time(command));
        }
        let ms = absolute(time, self.unit, self.base.ms(view.now()), command)?;
        Ok(Deadline::at(
            u64::try_from(ms).expect("neither the time nor the base is negative"),
        ))
    }
}
