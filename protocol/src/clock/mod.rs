//! The rules for time: a wrong clock must not let an operation run twice.
//!
//! Deadlines, holds and the horizon are times of the *server's clock*. A clock that is behind only keeps records longer.
//! A clock that jumps ahead is dangerous in two ways. It expires results early, and it makes the horizon look older. A retry
//! then finds no record, and its age raises no doubt. The log's time never goes back, so such a jump cannot be undone.
//!
//! # While a node runs, only other nodes can move its clock
//!
//! The server's clock counts the time since boot, and ignores steps of the machine's *wall clock*. A replica takes the time
//! from its primary's heartbeats, corrects its [`Lead`], and keeps that time after a promotion.
//!
//! The server's clock minus the wall clock is the *offset*. It changes when the wall clock is corrected, so each node keeps
//! it current in its control file ([`is_offset_outdated`]). The next start would otherwise jump by that correction.
//!
//! # At a start, a node takes the earliest time that it can justify
//!
//! The stored offset is wrong if the wall clock was corrected while the node was down. The node cannot tell, so it assumes
//! the earlier of both times ([`after_start`]), and at least the log's time. Within one boot, it also measures its downtime
//! ([`BootMark`]), and ignores a jump ahead as it does while it runs.
//!
//! After a reboot, only wall clocks know the downtime. The time can then be far ahead, so a node expires nothing by the time of
//! its start until one of these has confirmed it:
//!
//! | node | confirmation | if the downtime [is long](is_long_downtime) |
//! |---|---|---|
//! | a replica or a cluster's follower | a heartbeat of the primary | |
//! | a witness, which gets no heartbeats | the time in the primary's status | |
//! | a cluster's new primary | the [`median`] of the voters' times, which one wrong clock of three cannot move | It sets the horizon ([`is_long_stop`]). |
//! | a single primary, or a replica that is promoted without a heartbeat | none | It refuses if it has an IDEM record, until the operator confirms the date. |
//!
//! A vote of two takes the earlier time, so a slow clock can leave the cluster behind. A later vote can then jump ahead, and
//! that looks like a long stop. A cluster must resume without an operator, so it puts older operations in doubt instead of
//! refusing. For the same reason, the cluster's time cannot show which wall clock is wrong; only a [`majority_clock`] can.
//!
//! A single primary also refuses if no record would expire at once, because the jump shortens the life of every record.
//! While it is idle, it [logs the time](must_log_time), so that idleness does not look like downtime.
//!
//! # What remains
//!
//! Across a reboot, a jump below `max-downtime-seconds` passes as downtime, and so does a wrong date that the operator confirms.
//! A BEGIN with AGE tolerates a jump of a tenth of its retention ([`crate::idem::keep`]).
//!
//! The functions here take clock readings as arguments. The server reads the clocks.

mod boot;
mod lead;
mod vote;

use std::time::Duration;

pub use self::boot::{BootId, BootMark};
pub use self::lead::Lead;
pub use self::vote::{agree, differ, majority_clock, median};
use crate::UnixMs;

/// A node stores its offset or its boot mark again when that has changed by this much.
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

/// Whether a cluster's new primary must set the horizon. Its node has run for `uptime`, and has the cluster's `time`.
///
/// The node has seen its uptime pass, so only the time before its start can be a jump. The rule does not ask which node has
/// held the vote, because that node can fail after its first heartbeat and before its first record.
pub fn is_long_stop(log_time: UnixMs, time: UnixMs, uptime: Duration, max_downtime: Duration) -> bool {
    let uptime_ms = u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX);
    let started = UnixMs::new(time.get().saturating_sub(uptime_ms));
    // An empty log gets the horizon of a new deployment.
    log_time > UnixMs::ZERO && is_long_downtime(log_time, started, max_downtime)
}

/// Whether a primary with IDEM records must log the time, because its next start would take `idle` for downtime.
pub fn must_log_time(idle: Duration, max_downtime: Duration) -> bool {
    !max_downtime.is_zero() && idle >= max_downtime / CLOCKS_PER_MAX_DOWNTIME
}
