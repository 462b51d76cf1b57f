//! The entry point that reads a data directory and returns its verdict, and the choice of the base snapshot.
//!
//! The newest valid snapshot is normally the base, but only a scan can show that it is the wrong one. The log can
//! contradict its end, or one of its live result files can be missing or damaged. In the first case, the scan is repeated
//! without that snapshot. In the second, an older base can help, because its replay writes the file again.
//!
//! An older base must not hide a loss, however. The newest snapshot is also evidence of a durable log, and a scan without it
//! could accept a log that ends too early. A refusal by the first scan therefore stays, and an older base is used only if
//! its scan reaches the same end. Each further scan resets the [`Sink`], and reads a snapshot and the log again.

use std::cmp::Reverse;

use idem_protocol::Lsn;

use super::cases::Row;
use super::inventory::Exclusion;
use super::params::VerifyOptions;
use super::report::{Finding, FindingKind, LogReport, Verdict};
use super::scan::{Outcome, Scan};
use super::sink::Sink;
use crate::results;
use crate::storage::durable::list_lsns;
use crate::storage::{Dir, Storage};

/// The maximum number of scans of a live directory.
const LIVE_ATTEMPTS: usize = 5;

const CONTRADICTED: &str = "the log contradicts this snapshot; it is not used";
const LACKS_FILES: &str =
    "a result file of this snapshot is missing or damaged; the replay of older log writes it again";

/// Reads the directory and returns its verdict. Never writes.
///
/// Memory is bounded by the largest frame. `retain_tail` adds the part of the newest segment that is not known to be
/// durable.
pub fn verify_log<S: Storage>(storage: &S, options: &VerifyOptions, sink: &mut dyn Sink) -> LogReport {
    let attempts = if options.live { LIVE_ATTEMPTS } else { 1 };
    let mut report = scan_with_files(storage, options, sink);
    for _ in 1..attempts {
        // Concurrent writes and removals can look like damage. Real damage persists across scans.
        if !report.row.refuses() {
            break;
        }
        sink.reset();
        report = scan_with_files(storage, options, sink);
    }
    if options.live && !report.row.refuses() && report.row != Row::New {
        limit_to_synced(&mut report);
    }
    if !report.row.refuses()
        && let Err(error) = storage.list(Dir::Root)
    {
        let message = format!("listing the data directory: {error}");
        report
            .findings
            .insert(0, Finding::new(FindingKind::Row(Row::ReadFailed), message));
        (report.row, report.verdict) = (Row::ReadFailed, Row::ReadFailed.into());
    }
    report
}

/// Limits the report of a live directory to the known durable lsn.
fn limit_to_synced(report: &mut LogReport) {
    let known_durable_lsn = report.end.as_ref().map_or(Lsn::ZERO, |end| end.known_durable_lsn);
    let unsynced = report.end.as_ref().map_or(0, |end| end.unsynced_records);
    report.live = true;
    report.records -= unsynced;
    report.end_lsn = known_durable_lsn.min(report.end_lsn);
    let synced_time = report.end.as_ref().map(|end| end.synced_time);
    let snapshot = report.snapshot.as_ref().map(|used| used.trailer.log_time);
    report.log_time = synced_time.max(snapshot).unwrap_or_default();
    report.row = Row::IntactWithoutShutdown;
    report.verdict = Row::IntactWithoutShutdown.into();
    report
        .findings
        .retain(|finding| matches!(finding.kind, FindingKind::Warning(_)));
}

/// Prefers an earlier start if its replay writes a missing or damaged live file again, and leads to the same end of the log.
fn scan_with_files<S: Storage>(storage: &S, options: &VerifyOptions, sink: &mut dyn Sink) -> LogReport {
    let newest = scan_directory(storage, options, Lsn::MAX, sink);
    let mut missing = newest.live_files();
    missing
        .retain(|file| !results::are_present(storage, &[*file]) || results::marks::is_set(storage, file.id));
    if newest.row.refuses() || missing.is_empty() {
        return newest;
    }
    // Without another start, the caller finds the files missing, and reports them.
    let (Ok(starts), Ok(segments)) = (list_lsns(storage, Dir::Snap), list_lsns(storage, Dir::Wal)) else {
        return newest;
    };
    let rewritten = |start: Lsn| missing.iter().filter(|file| file.first >= start.get()).count();
    let mut candidates = [&starts[..], &[Lsn::ZERO]].concat();
    candidates.retain(|start| rewritten(*start) > 0 && segments.first() <= Some(start));
    if candidates.is_empty() {
        return newest;
    }
    candidates.sort_by_key(|start| Reverse((rewritten(*start), *start)));
    for candidate in candidates {
        sink.reset();
        let excluded = starts
            .iter()
            .filter(|start| **start > candidate)
            .map(|start| (*start, Verdict::Hole, LACKS_FILES));
        let older = scan_without(storage, options, excluded.collect(), Lsn::MAX, sink);
        // The log of a live directory grows between the scans.
        if !older.row.refuses() && older.end_lsn >= newest.end_lsn {
            return older;
        }
    }
    sink.reset();
    scan_directory(storage, options, Lsn::MAX, sink)
}

/// Scans from the newest valid snapshot that ends at or below `base_end_max`.
pub(super) fn scan_directory<S: Storage>(
    storage: &S,
    options: &VerifyOptions,
    base_end_max: Lsn,
    sink: &mut dyn Sink,
) -> LogReport {
    scan_without(storage, options, Vec::new(), base_end_max, sink)
}

fn scan_without<S: Storage>(
    storage: &S,
    options: &VerifyOptions,
    mut excluded: Vec<Exclusion>,
    base_end_max: Lsn,
    sink: &mut dyn Sink,
) -> LogReport {
    loop {
        let start = match Scan::new(storage, options, &excluded).run(sink) {
            Outcome::Done(report) => match &report.snapshot {
                Some(base) if base.trailer.end_lsn > base_end_max => base.header.start_lsn,
                _ => return *report,
            },
            Outcome::SnapshotContradicted(start) => start,
        };
        assert!(
            excluded.iter().all(|(other, ..)| *other != start),
            "an excluded snapshot is not used again"
        );
        excluded.push((start, Verdict::Bug, CONTRADICTED));
        sink.reset();
    }
}
