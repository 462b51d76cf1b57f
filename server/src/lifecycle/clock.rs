//! Starts the server's clock, and refuses a start as a primary if that clock is implausible. [`crate::os::clock`] says why.

use idem_protocol::clock::BootMark;
use idem_protocol::control::{Control, PendingChange, Role};
use idem_wal::recovery::LogReport;
use idem_wal::storage::DiskStorage;

use super::error::StartError;
use super::recover::Rebuild;
use crate::config::Options;
use crate::core::{LongDowntime, utc_date};
use crate::os::boot::boot_id;
use crate::os::clock::{AHEAD_MS_MAX, Clock, boot_time, wall_time};
use crate::os::exit::Exit;

/// Returns the clock for an accepted log. Only reads.
///
/// The directory of a single server is checked even if it founds a cluster, because opening it appends an EpochStart.
pub(super) fn start(
    storage: &DiskStorage,
    rebuild: &Rebuild,
    report: &LogReport,
    options: &Options,
) -> Result<Clock, StartError> {
    let clock = resume(report);
    let Some(control) = report
        .control
        .as_ref()
        .filter(|control| control.role == Role::Primary)
    else {
        return Ok(clock);
    };
    let Some(downtime) = LongDowntime::detect(&clock, report.log_time, options.max_downtime) else {
        return Ok(clock);
    };
    let restored_on = match control.pending_change {
        PendingChange::Restore { at } => Some(utc_date(at)),
        _ => None,
    };
    let mut dates = options.confirm_date.into_iter().chain(restored_on);
    if dates.any(|date| downtime.is_confirmed_by(date)) {
        return Ok(clock);
    }
    let dir = options.dir.display();
    let affects_record = downtime.affects_record(&rebuild.node, storage)
        || downtime
            .affects_logged_record(storage, rebuild.unapplied(report))
            .map_err(|error| StartError::failure(format!("cannot read the log in {dir}: {error}")))?;
    if !affects_record {
        return Ok(clock);
    }
    let mismatch = options
        .confirm_date
        .map(|date| format!("\n  confirm-date is {date}, which is not the clock's date"));
    Err(StartError {
        exit: Exit::Refused,
        message: format!(
            "refused: {downtime}{}\n\
             nothing was changed in {dir}. Correct the system clock, and start again.\n\
             If the server was really down for that long, take today's UTC date from another source. \
             Start once with --confirm-date YYYY-MM-DD, or with this line in the configuration file:\n  \
             confirm-date = YYYY-MM-DD",
            mismatch.unwrap_or_default()
        ),
    })
}

/// The stored mark, unless the machine has rebooted since.
pub(super) fn mark_of_this_boot(control: &Control) -> Option<BootMark> {
    control.boot_mark.filter(|mark| Some(mark.boot) == boot_id())
}

/// The stored offset, or a lower one if the wall clock has jumped ahead since the last run.
pub(super) fn offset_at_start(control: &Control) -> i64 {
    let stored_ms = control.clock_offset_ms;
    let measure = |mark: BootMark| mark.offset_after_jump(boot_time(), wall_time(), stored_ms);
    let Some(offset_ms) = mark_of_this_boot(control).and_then(measure) else {
        return stored_ms;
    };
    tracing::warn!(
        "the wall clock was stepped ahead while the server was down; deadlines follow the server's own clock, which is {} ms behind it",
        offset_ms.unsigned_abs()
    );
    offset_ms
}

fn resume(report: &LogReport) -> Clock {
    let offset_ms = report.control.as_ref().map_or(0, offset_at_start);
    let wall = wall_time();
    let log_time = report.log_time;
    let clock = Clock::resume(wall, offset_ms, log_time, boot_time());
    if log_time.get()
        > wall
            .get()
            .saturating_add_signed(offset_ms)
            .saturating_add(AHEAD_MS_MAX)
    {
        tracing::error!(
            "the log's time ({log_time}) is {} ms ahead of the wall clock ({wall}); check the system clock. \
             The server continues from the log's time and computes deadlines from it.",
            clock.ahead_ms()
        );
    }
    clock
}
