//! What a client can know about the server's clock.
//!
//! A client does not learn when its command ran, only that it was between the send and the reply. The end of a hold is
//! therefore a span of the test's own time, and the question "has it ended?" can have both answers. [`Now`] then lets the
//! judge try both. Once a reply has needed the answer "yes", that answer is final, because a resolver may have acted on it.
//!
//! The test's time is the judge of *early*: a hold or a record that ends too soon grants an operation twice, whatever the
//! server's clock showed. Replies also reveal times on that clock, and outside shards those are checked exactly: a revealed
//! deadline never changes, and never lies further ahead than its command has asked for. With steady clocks, each fencing
//! token reveals the time too. A lifetime below the possible gain of the clock has only that second check.

/// A server's clock may gain this much on the test's, because a replica stores its clock offset in steps of a second.
const CLOCK_ERROR_MS: i64 = 1000;
/// A single server gains time only if its process stalls between the two readings of the clocks at a start.
const STEADY_GAIN_MS: i64 = 100;
/// Later than any time, with room for sums.
const FOREVER_MS: i64 = i64::MAX / 4;
/// No test lasts this long.
const YEAR_MS: i64 = 365 * 86_400_000;

/// What a test promises about the clocks of its servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clocks {
    /// One server has a correct clock, and room for its log. Its time is never late, and never goes back.
    Steady,
    /// The time can also fall behind by any amount, after a failover, with a wrong clock, or on a full disk.
    Lagging,
    /// In addition, a slot move converts the times of a record to another clock.
    Sharded,
}

/// A time that is known to lie between two numbers of milliseconds, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Span {
    pub(super) min: i64,
    pub(super) max: i64,
}

impl Span {
    pub(super) const ANY: Span = Span {
        min: -FOREVER_MS,
        max: FOREVER_MS,
    };

    pub(super) fn plus(self, ms: u64) -> Span {
        self.shifted(ms.cast_signed())
    }

    pub(super) fn minus(self, ms: u64) -> Span {
        self.shifted(-ms.cast_signed())
    }

    fn shifted(self, ms: i64) -> Span {
        Span {
            min: self.min + ms,
            max: self.max + ms,
        }
    }

    fn combine(self, other: Span, pick: fn(i64, i64) -> i64) -> Span {
        Span {
            min: pick(self.min, other.min),
            max: pick(self.max, other.max),
        }
    }
}

/// A time in a record: a deadline, the end of a hold, or the creation of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Moment {
    /// On the test's clock.
    pub(super) span: Span,
    /// On the server's clock. The first reply that shows the time narrows this to one value.
    on_server: Span,
    /// The distance from the command that has set it. No later reply may show a greater one.
    ahead_ms: i64,
    /// A reply has depended on it having passed.
    has_passed: bool,
}

impl Moment {
    /// A Unix time that lies decades from the present.
    pub(super) fn distant(unix_ms: u64, is_past: bool) -> Moment {
        let span = match is_past {
            true => Span {
                max: -YEAR_MS,
                ..Span::ANY
            },
            false => Span {
                min: YEAR_MS,
                ..Span::ANY
            },
        };
        Moment {
            span,
            on_server: Span {
                min: unix_ms.cast_signed(),
                max: unix_ms.cast_signed(),
            },
            ahead_ms: span.max,
            has_passed: is_past,
        }
    }

    /// Whether this is the deadline of a merged result, which is beyond every TTL.
    pub(super) fn is_distant(self) -> bool {
        self.span.min > YEAR_MS / 2
    }

    pub(super) fn later(self, other: Moment) -> Moment {
        self.combine(other, i64::max)
    }

    pub(super) fn earlier(self, other: Moment) -> Moment {
        self.combine(other, i64::min)
    }

    fn combine(self, other: Moment, pick: fn(i64, i64) -> i64) -> Moment {
        Moment {
            span: self.span.combine(other.span, pick),
            on_server: self.on_server.combine(other.on_server, pick),
            ahead_ms: pick(self.ahead_ms, other.ahead_ms),
            has_passed: false,
        }
    }
}

/// The answers to the open questions of one execution. [`Choices::advance`] steps through all combinations.
#[derive(Debug, Default)]
pub(super) struct Choices {
    answers: Vec<bool>,
    asked: usize,
}

impl Choices {
    /// Prepares the next combination. Returns false after the last one.
    pub(super) fn advance(&mut self) -> bool {
        self.asked = 0;
        while let Some(answer) = self.answers.pop() {
            if !answer {
                self.answers.push(true);
                return true;
            }
        }
        false
    }

    pub(super) fn either(&mut self) -> bool {
        if self.asked == self.answers.len() {
            self.answers.push(false);
        }
        self.asked += 1;
        self.answers[self.asked - 1]
    }
}

/// The time of one execution of a command.
pub(super) struct Now<'a> {
    /// When the command can have run.
    pub(super) span: Span,
    /// The time before which the log may be incomplete.
    pub(super) horizon: Span,
    /// With steady clocks, the latest server time that a reply about this key has shown.
    pub(super) server_ms: i64,
    pub(super) clocks: Clocks,
    pub(super) choices: &'a mut Choices,
}

impl Now<'_> {
    /// The time that this command writes for "in `ms` milliseconds".
    pub(super) fn after(&self, ms: u64) -> Moment {
        self.at_distance(ms.cast_signed())
    }

    /// The time that this command writes for "`ms` milliseconds ago".
    pub(super) fn ago(&self, ms: u64) -> Moment {
        self.at_distance(-ms.cast_signed())
    }

    fn at_distance(&self, ms: i64) -> Moment {
        Moment {
            span: self.span.shifted(ms),
            on_server: Span {
                min: self.server_ms + ms,
                ..Span::ANY
            },
            ahead_ms: ms,
            has_passed: false,
        }
    }

    /// The time `ms` after the horizon, or now if that is later.
    pub(super) fn after_horizon(&self, ms: u64) -> Moment {
        let after_horizon = Moment {
            span: self.horizon.plus(ms),
            on_server: Span::ANY,
            ..self.after(ms)
        };
        after_horizon.later(self.after(0))
    }

    fn gain_ms_max(&self) -> i64 {
        match self.clocks {
            Clocks::Steady => STEADY_GAIN_MS,
            Clocks::Lagging | Clocks::Sharded => CLOCK_ERROR_MS,
        }
    }

    fn lag_ms_max(&self) -> i64 {
        match self.clocks {
            Clocks::Steady => CLOCK_ERROR_MS,
            Clocks::Lagging | Clocks::Sharded => FOREVER_MS,
        }
    }

    /// Whether the server finds `time` at or after `mark`, which it has noted earlier.
    pub(super) fn has_reached(&mut self, time: Span, mark: Span) -> bool {
        if time.max + self.gain_ms_max() < mark.min {
            false
        } else if time.min - self.lag_ms_max() >= mark.max {
            true
        } else {
            self.choices.either()
        }
    }

    pub(super) fn has_passed(&mut self, moment: &mut Moment) -> bool {
        let is_known = moment.has_passed || self.server_ms >= moment.on_server.max;
        moment.has_passed = is_known || self.has_reached(self.span, moment.span);
        if moment.has_passed && self.clocks == Clocks::Steady {
            self.server_ms = self.server_ms.max(moment.on_server.min);
        }
        moment.has_passed
    }

    /// Whether an operation is at least `ms` old. However far a clock lags, it has the age that a command has stated.
    pub(super) fn has_age(&mut self, created: Moment, ms: u64) -> bool {
        -created.ahead_ms - self.conversion_error_ms() >= ms.cast_signed()
            || self.has_reached(self.span, created.span.plus(ms))
    }

    /// Whether a slot move has converted a Unix time that a command has stated to an earlier one.
    pub(super) fn has_moved_earlier(&mut self) -> bool {
        self.clocks == Clocks::Sharded && self.choices.either()
    }

    fn conversion_error_ms(&self) -> i64 {
        match self.clocks {
            Clocks::Steady | Clocks::Lagging => 0,
            Clocks::Sharded => CLOCK_ERROR_MS,
        }
    }

    /// Notes the server's time in a reply. Returns false if a steady clock has gone back.
    pub(super) fn note_server_time(&mut self, unix_ms: i64) -> bool {
        let is_monotonic = unix_ms >= self.server_ms;
        if self.clocks == Clocks::Steady {
            self.server_ms = unix_ms;
        }
        is_monotonic
    }

    /// Whether a reply may show `moment` as this Unix time. If so, later replies must show the same.
    pub(super) fn reveal(&self, moment: &mut Moment, unix_ms: i64) -> bool {
        if self.clocks == Clocks::Sharded {
            return true;
        }
        let is_possible = (moment.on_server.min..=moment.on_server.max).contains(&unix_ms);
        moment.on_server = Span {
            min: unix_ms,
            max: unix_ms,
        };
        is_possible
    }

    /// Whether a reply may show `moment` this many milliseconds ahead of the server's time.
    pub(super) fn is_ahead_by(&self, moment: Moment, ms: i64) -> bool {
        let shown = self.span.shifted(ms);
        let ahead_ms_max = if moment.has_passed {
            moment.ahead_ms.min(0)
        } else {
            moment.ahead_ms
        };
        ms <= ahead_ms_max + self.conversion_error_ms()
            && shown.max + self.gain_ms_max() >= moment.span.min
            && shown.min - self.lag_ms_max() <= moment.span.max
    }
}
