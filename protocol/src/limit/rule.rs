//! The formulas of the three LIMIT modes.
//!
//! | mode | used at `now` | fits when | the record expires |
//! |---|---|---|---|
//! | fixed | count | used < max | at the end of the window |
//! | sliding | count + floor(previous · (window − elapsed) / window) | used < max | at the end of the next window |
//! | tokens | full − level; the level rises by floor(elapsed · max · 2^20 / window), at most to full | level ≥ cost · 2^20 | when the bucket is full |
//!
//! Sliding windows are adjacent: each starts where the previous one ended. A bucket refills from its last withdrawal,
//! so rounding loses less than 2^-20 token per call.
//!
//! Counting uses the record's own times, so `PERSIST` or a later `EXPIRE` does not affect it. An earlier `EXPIRE`
//! removes the record sooner, unless a call that fits rewrites the deadline first. The retry time accounts for this.
//!
//! A client can `SET` a record that starts in the future. Its elapsed time counts as zero.

use super::record::{LimitRecord, Mode, TOKEN_PARTS, Usage};
use crate::{Deadline, UnixMs};

/// The validated arguments of one LIMIT command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The requested mode.
    pub mode: Mode,
    /// Calls per window, or the size of the bucket.
    pub max: u32,
    /// The window in milliseconds. Used only if this call creates the record.
    pub window_ms: u32,
    /// The tokens to take, 1 to `max`. Always 1 in the window modes.
    pub cost: u32,
}

/// The outcome of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The call is allowed. The caller must store `record` with `deadline`.
    Fits {
        /// The updated record.
        record: LimitRecord,
        /// The key's deadline.
        deadline: Deadline,
        /// How many calls of cost 1 would still fit now.
        left: u32,
    },
    /// The call exceeds the limit and is not counted.
    Refused {
        /// The shortest wait after which the same call fits, if no other call intervenes. At least 1 ms.
        retry_ms: u64,
    },
    /// The stored record has another mode.
    OtherMode,
}

/// Decides one call. `live` is the key's record and deadline, or `None` for a missing or expired key.
pub fn call(live: Option<(LimitRecord, Deadline)>, call: Call, now: UnixMs) -> Verdict {
    let now_ms = now.get();
    let Some((record, deadline)) = live.filter(|(record, _)| now_ms < record.expires_at()) else {
        return first(call, now_ms);
    };
    let fits_at = match (record.usage, call.mode) {
        (Usage::Fixed { count, .. }, Mode::Fixed) => fixed(record, count, call),
        (Usage::Sliding { count, previous }, Mode::Sliding) => {
            sliding(record.in_window(count, previous, now_ms), call, now_ms)
        }
        (Usage::Tokens { level }, Mode::Tokens) => tokens(record, level, call, now_ms),
        _ => return Verdict::OtherMode,
    };
    fits_at.unwrap_or_else(|fits_at| {
        // Every call fits once the record has expired.
        let expiry = if deadline.is_some() {
            deadline.get().min(record.expires_at())
        } else {
            record.expires_at()
        };
        Verdict::Refused {
            // Both times are in the future, because the key is live and the call was refused.
            retry_ms: fits_at.min(expiry).saturating_sub(now_ms).max(1),
        }
    })
}

/// The verdict if the call fits, or else the time at which it will fit.
type Fit = Result<Verdict, u64>;

/// The first call always fits, because `cost` is at most `max`.
fn first(call: Call, now_ms: u64) -> Verdict {
    let usage = match call.mode {
        Mode::Fixed => Usage::Fixed {
            count: 1,
            previous: 0,
        },
        Mode::Sliding => Usage::Sliding {
            count: 1,
            previous: 0,
        },
        Mode::Tokens => Usage::Tokens {
            level: u64::from(call.max.saturating_sub(call.cost)) * TOKEN_PARTS,
        },
    };
    let record = LimitRecord {
        max: call.max,
        window_ms: call.window_ms,
        start_ms: now_ms,
        usage,
    };
    record.fits(call.max.saturating_sub(call.cost))
}

fn fixed(record: LimitRecord, count: u32, call: Call) -> Fit {
    if count >= call.max {
        return Err(record.expires_at());
    }
    let usage = Usage::Fixed {
        count: count + 1,
        previous: 0,
    };
    let record = LimitRecord {
        max: call.max,
        usage,
        ..record
    };
    Ok(record.fits(call.max - count - 1))
}

/// A sliding record, advanced to the window that contains `now`.
#[derive(Clone, Copy)]
struct InWindow {
    record: LimitRecord,
    count: u32,
    previous: u32,
}

fn sliding(window: InWindow, call: Call, now_ms: u64) -> Fit {
    let InWindow {
        record,
        count,
        previous,
    } = window;
    let used = u64::from(count) + record.overlap(previous, now_ms);
    if used < u64::from(call.max) {
        let usage = Usage::Sliding {
            count: count + 1,
            previous,
        };
        let left = u32::try_from(u64::from(call.max) - used - 1).expect("at most max");
        let record = LimitRecord {
            max: call.max,
            usage,
            ..record
        };
        return Ok(record.fits(left));
    }
    let window_ms = u64::from(record.window_ms);
    Err(if count < call.max {
        record.start_ms + decay_ms(previous, call.max - count, window_ms)
    } else {
        // This window is full. In the next one, its count becomes `previous`.
        record.start_ms + window_ms + decay_ms(count, call.max, window_ms)
    })
}

/// The first offset in a window, in milliseconds, at which the weight of `previous` is below `room` (at least 1).
///
/// With rest = window − elapsed, floor(previous · rest / window) < room means previous · rest ≤ room · window − 1.
fn decay_ms(previous: u32, room: u32, window_ms: u64) -> u64 {
    let most = u128::from(room) * u128::from(window_ms) - 1;
    let rest = most.checked_div(u128::from(previous)).unwrap_or(most);
    window_ms.saturating_sub(u64::try_from(rest).unwrap_or(u64::MAX))
}

fn tokens(record: LimitRecord, level: u64, call: Call, now_ms: u64) -> Fit {
    let full = u64::from(call.max) * TOKEN_PARTS;
    let cost = u64::from(call.cost) * TOKEN_PARTS;
    let elapsed = now_ms.saturating_sub(record.start_ms);
    let refilled = u128::from(elapsed) * u128::from(full) / u128::from(record.window_ms);
    // The stored level can exceed this call's `max`.
    let level_now =
        u64::try_from((u128::from(level) + refilled).min(u128::from(full))).expect("at most full");
    let Some(rest) = level_now.checked_sub(cost) else {
        return Err(record.start_ms + refill_ms(cost - level.min(cost), full, record.window_ms));
    };
    let record = LimitRecord {
        max: call.max,
        start_ms: now_ms,
        usage: Usage::Tokens { level: rest },
        ..record
    };
    let left = u32::try_from(rest / TOKEN_PARTS).expect("at most max");
    Ok(record.fits(left))
}

/// Milliseconds in which a level rises by `parts`: the least t with floor(t · full / window) ≥ parts.
fn refill_ms(parts: u64, full: u64, window_ms: u32) -> u64 {
    let product = u128::from(parts) * u128::from(window_ms);
    u64::try_from(product.div_ceil(u128::from(full))).unwrap_or(u64::MAX)
}

impl LimitRecord {
    /// The time, in Unix milliseconds, from which the record no longer affects any call.
    ///
    /// This is the end of a fixed window, the end of the next sliding window, or the time at which a bucket is full.
    pub fn expires_at(&self) -> u64 {
        let window_ms = u64::from(self.window_ms);
        self.start_ms
            + match self.usage {
                Usage::Fixed { .. } => window_ms,
                Usage::Sliding { .. } => 2 * window_ms,
                Usage::Tokens { level } => {
                    let full = u64::from(self.max) * TOKEN_PARTS;
                    refill_ms(full.saturating_sub(level), full, self.window_ms)
                }
            }
    }

    fn fits(self, left: u32) -> Verdict {
        Verdict::Fits {
            record: self,
            deadline: Deadline::at(self.expires_at()),
            left,
        }
    }

    /// Advances a live sliding record to the window that contains `now_ms`.
    fn in_window(self, count: u32, previous: u32, now_ms: u64) -> InWindow {
        let next_ms = self.start_ms + u64::from(self.window_ms);
        if now_ms < next_ms {
            return InWindow {
                record: self,
                count,
                previous,
            };
        }
        InWindow {
            record: LimitRecord {
                start_ms: next_ms,
                ..self
            },
            count: 0,
            previous: count,
        }
    }

    /// The weighted count of the previous window at `now_ms`.
    fn overlap(&self, previous: u32, now_ms: u64) -> u64 {
        let window_ms = u64::from(self.window_ms);
        let rest_ms = window_ms.saturating_sub(now_ms.saturating_sub(self.start_ms));
        let weighted = u128::from(previous) * u128::from(rest_ms) / u128::from(window_ms);
        u64::try_from(weighted).expect("at most previous")
    }
}
