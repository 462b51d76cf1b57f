//! The entry point that reads a data directory and returns its verdict.

use idem_protocol::Lsn;

use super::cases::Row;
use super::leftovers;
use super::params::VerifyOptions;
use super::report::{Finding, FindingKind, LogReport};
use super::scan::{Outcome, Scan};
use super::sink::Sink;
use crate::storage::{Dir, Storage};

/// The maximum number of scans of a live directory.
const LIVE_ATTEMPTS: usize = 5;

/// Reads the directory and returns its verdict. Never writes.
///
/// Memory is bounded by the largest frame. `retain_tail` adds the part of the newest segment that is not known to be
/// durable.
pub fn verify_log<S: Storage>(storage: &S, options: &VerifyOptions, sink: &mut dyn Sink) -> LogReport {
    let attempts = if options.live { LIVE_ATTEMPTS } else { 1 };
    let mut report = scan_directory(storage, options, Lsn::MAX, sink);
    for _ in 1..attempts {
        // Concurrent writes and removals can look like damage. Real damage persists across scans.
        if !report.row.refuses() {
            break;
        }
        sink.reset();
        report = scan_directory(storage, options, Lsn::MAX, sink);
    }
    if options.live && !report.row.refuses() && report.row != Row::New {
        limit_to_synced(&mut report);
    }
    report.findings.extend(leftovers::obstacles(storage));
    if !report.row.refuses()
        && let Err(error) = storage.list(Dir::Root)
    {
        let message = format!("listing the data directory: {error}");
        report
            .findings
            .insert(0, Finding::new(FindingKind::Row(Row::I), message));
        (report.row, report.verdict) = (Row::I, Row::I.into());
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
    report.row = Row::B;
    report.verdict = Row::B.into();
    report
        .findings
        .retain(|finding| finding.kind == FindingKind::Warning);
}

/// Scans from the newest valid snapshot that ends at or below `base_end_max`.
pub(super) fn scan_directory<S: Storage>(
    storage: &S,
    options: &VerifyOptions,
    base_end_max: Lsn,
    sink: &mut dyn Sink,
) -> LogReport {
    // A contradicted snapshot is detected only after reading the log up to its end. Each retry excludes one more
    // snapshot.
    let mut excluded: Vec<Lsn> = Vec::new();
    loop {
        let start = match Scan::new(storage, options, &excluded).run(sink) {
            Outcome::Done(report) => match &report.snapshot {
                Some(base) if base.end > base_end_max => base.start,
                _ => return *report,
            },
            Outcome::SnapshotContradicted(start) => start,
        };
        assert!(
            !excluded.contains(&start),
            "an excluded snapshot is not used again"
        );
        excluded.push(start);
        sink.reset();
    }
}
