//! Recognizes a primary's directory that is an old copy, or has lost its end.
//!
//! Such a log is valid, so a server would continue it, and run the later operations again. No horizon would mark them. Only
//! the backup shows the loss: its log ends at a position that the directory's history does not contain. That also holds after a
//! server has started on the copy, and has begun an epoch of its own.

use idem_protocol::control::Role;
use idem_protocol::{Epoch, HistoryEntry, Lsn};
use idem_wal::recovery::LogReport;

use crate::read::log::{Cause, Log};
use crate::read::source::Source;
use crate::terminal::exit::{Error, Result};

/// Only a primary can be behind, because other nodes get their missing records from it.
pub(super) fn is_behind(report: &LogReport, backups: &[Source]) -> Result<bool> {
    let Some(control) = report
        .control
        .as_ref()
        .filter(|control| control.role == Role::Primary)
    else {
        return Ok(false);
    };
    for backup in backups {
        if let Some((epoch, lsn)) = end_of(backup)?
            && lacks(&control.history, report.end_lsn, epoch, lsn)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `source` can simply take over, with its deployment id. A backup cannot serve.
pub(super) fn is_replica(source: &Source) -> bool {
    !source.is_backup()
        && source
            .control()
            .is_some_and(|control| control.role == Role::Replica)
}

/// The end of the backup's log, and its last known epoch. A new backup has only the header of its first segment.
///
/// Damage may hide the very records that the directory lacks. So corrupt records count if their end is known, and a failed
/// read is an error. An interrupted write, a truncated segment and a destroyed last frame header all leave no known end. Such
/// a backup counts as one that lags, and shows nothing about later records.
fn end_of(backup: &Source) -> Result<Option<(Epoch, Lsn)>> {
    let Some(&oldest) = backup.segments()?.first() else {
        return Ok(None);
    };
    let header = backup.headers().next_back();
    let mut end = header.map(|header| (header.epoch, header.first_lsn));
    let start = end.map_or(oldest, |(_, lsn)| lsn);
    let mut log = Log::open(backup, start..Lsn::MAX)?.salvage(true);
    while let Some(next) = log.next_record()? {
        match next {
            Ok(entry) => end = Some((entry.epoch, entry.raw.end())),
            Err(gap) if gap.cause == Cause::Unreadable => {
                let message = format!(
                    "cannot tell whether {} has later records: {gap}; make it readable, or name another backup",
                    backup.path().display()
                );
                return Err(Error::Failed(gap.exit(), message));
            }
            Err(gap) => end = end.map(|(epoch, lsn)| (epoch, gap.to.map_or(lsn, |to| to.max(lsn)))),
        }
    }
    Ok(end)
}

/// Whether a log with this `history` and `end` has lost records of `epoch` below `lsn` without marking that.
fn lacks(history: &[HistoryEntry], end: Lsn, epoch: Epoch, lsn: Lsn) -> bool {
    let Some(index) = history.iter().position(|entry| entry.epoch == epoch) else {
        // A long history drops its oldest epochs.
        return epoch.number >= history.first().map_or(1, |oldest| oldest.epoch.number);
    };
    match history.get(index + 1) {
        None => lsn > end,
        // An epoch of another node began with a promotion or a restore, which has set the horizon.
        Some(next) => lsn > next.first_lsn && next.node == history[index].node,
    }
}
