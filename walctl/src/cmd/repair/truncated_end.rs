//! The second way of a repair: a log continues from its last record, although no file proves that it ended there.
//!
//! The newest segment is truncated, or was [rebuilt](super::segment) as far as the backups reach. No record is known to be
//! lost, because the log reaches the committed floor and all other evidence. But the floor lags, so the records of the last
//! moment before the crash may be gone. A promotion has the same risk, and the repair answers it in the same way: the log
//! keeps its deployment id, and its next epoch sets the horizon. A replica or a backup that has more records than this log
//! does not follow that epoch, so two records cannot share a position unnoticed.

use idem_protocol::control::Control;
use idem_protocol::horizon::HorizonCause;
use idem_wal::control::ControlFile;
use idem_wal::recovery::LogReport;
use idem_wal::recovery::advice::{ASK_FOR_REPLICA, has_other_nodes};

use super::args::Args;
use super::site::Site;
use crate::read::state::{self, Target};
use crate::terminal::exit::{Context, Result};
use crate::terminal::output::{confirm, note};

/// Whether the log may continue in this way. The lost records of a shard could have moved a slot, so it needs a new id.
pub(super) fn can_accept(args: &Args, site: &Site, report: &LogReport) -> Result<bool> {
    if !report.is_only_truncated() || has_other_nodes(report, &args.dir) {
        return Ok(false);
    }
    let state = state::replay(&site.own, Target::Repair, report)?.state;
    Ok(state.keyspace.ownership().is_none())
}

/// Asks, and then marks the end of the log. One update stores the mark and the horizon, so no crash can separate them.
pub(super) fn accept(args: &Args, site: &Site, report: &LogReport) -> Result<()> {
    let end = report.end_lsn;
    note!("the log now ends at lsn {end}, and no record is known to be lost");
    note!(
        "no file proves that the log ended there, so the next start sets the horizon; \
         an operation after that lsn is abandoned if its retry has created_at, and otherwise runs again"
    );
    if args.from.is_none() {
        note!("{ASK_FOR_REPLICA}");
        note!("with --from, the repair takes the later records of a replica or a backup");
    }
    if args.dry_run {
        return Ok(());
    }
    if !args.yes {
        confirm("continue this log, which may be missing the last records")?;
    }
    // The clean mark tells a start that the log is on disk, but the last records may be only in the page cache.
    site.sync_newest_segment(report)?;
    let control = Control {
        clean_end: Some(end),
        horizon_due: Some(HorizonCause::Restore),
        ..report
            .control
            .clone()
            .expect("a truncated log has a control file")
    };
    ControlFile::create(site.destination.storage.clone(), control).context("writing the control file")?;
    Ok(())
}
