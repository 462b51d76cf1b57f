//! The rules for time.

mod lead;
mod vote;

use std::time::Duration;

pub use self::lead::Lead;
pub use self::vote::{agree, median};
use crate::UnixMs;

/// A node stores its offset again when it has changed by this much.
const OFFSET_STEP_MS: u64 = 1000;

/// An idle primary logs the time this often within `max-downtime-seconds`.
const CLOCKS_PER_MAX_DOWNTIME: u32 = 10;

/// Whether a node must replace the offset in its control file.
pub fn is_offset_outdated(stored_ms: i64, present_ms: i64) -> bool {
    present_ms.abs_diff(stored_ms) >= OFFSET_STEP_MS
}

/// The time that a node assumes at its start: the earlier of the wall clock with and without the stored offset.
pub fn after_start(wall: UnixMs, stored_offset_ms: i64) -> UnixMs {
    UnixMs::new(wall.get().saturating_add_signed(stored_offset_ms.min(0)))
}

/// Whether `time` is more than `max_downtime` after the log's time. A limit of zero turns the rule off.
pub fn is_long_downtime(log_time: UnixMs, time: UnixMs, max_downtime: Duration) -> bool {
    let downtime = Duration::from_millis(time.get().saturating_sub(log_time.get()));
    !max_downtime.is_zero() && downtime > max_downtime
}

/// Whether a primary with IDEM records must log the time, because its next start would take `idle` for downtime.
pub fn must_log_time(idle: Duration, max_downtime: Duration) -> bool {
    !max_downtime.is_zero() && idle >= max_downtime / CLOCKS_PER_MAX_DOWNTIME
}
