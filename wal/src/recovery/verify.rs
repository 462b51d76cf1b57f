//! The entry points that read a data directory and return its verdict.

use idem_protocol::Lsn;

use super::cases::Row;
use super::leftovers;
use super::params::VerifyOptions;
use super::report::{Finding, FindingKind, LogReport};
use super::scan::{Outcome, Scan};
use super::sink::Sink;
use super::target::RecoveryTarget;
use crate::storage::{Dir, Storage};

/// A file of this name stands in the data directory while `walctl restore` makes it.
pub const RESTORE_MARK: &str = "restore.incomplete";
/// A file of this name stands in the data directory while `walctl repair` changes it, and names the backup.
pub const REPAIR_MARK: &str = "repair.incomplete";

/// The marks of those who change a directory in several steps, and what one that is left says. They come first and go last:
/// beside one, a part may be missing, not be changed yet, or not be on disk.
const MARKS: [(&str, &str); 2] = [
    (
        RESTORE_MARK,
        "a restore into this directory did not come to its end; walctl restore can be repeated, with the command in that file",
    ),
    (
        REPAIR_MARK,
        "a repair of this directory did not come to its end; walctl repair says how to finish it or to take it back",
    ),
];

/// The maximum number of scans of a live directory.
const LIVE_ATTEMPTS: usize = 5;

/// Reads the directory and returns its verdict. Never writes.
///
/// Memory is bounded by the largest frame. `retain_tail` adds the part of the newest segment that is not known to be
/// durable.
pub fn verify_log<S: Storage>(storage: &S, options: &VerifyOptions, sink: &mut dyn Sink) -> LogReport {
    verify_log_until(storage, options, RecoveryTarget::End, sink)
}

/// Like [`verify_log`], but starts from the newest valid snapshot that ends within `until`, or from lsn 0. Newer
/// snapshots still count as durability evidence.
///
/// The verdict and the sink cover the log to its end, so the sink must ignore records beyond `until`. `HOLE` can mean
/// that retention has removed the log that this target needs.
pub fn verify_log_until<S: Storage>(
    storage: &S,
    options: &VerifyOptions,
    until: RecoveryTarget,
    sink: &mut dyn Sink,
) -> LogReport {
    let attempts = if options.live { LIVE_ATTEMPTS } else { 1 };
    let mut report = scan_directory(storage, options, until, sink);
    for _ in 1..attempts {
        // Concurrent writes and removals can look like damage. Real damage persists across scans.
        if !report.row.refuses() {
            break;
        }
        sink.reset();
        report = scan_directory(storage, options, until, sink);
    }
    if options.live && !report.row.refuses() && report.row != Row::New {
        limit_to_synced(&mut report);
    }
    report.findings.extend(leftovers::obstacles(storage));
    for (row, message) in half_done(storage) {
        if report.row.refuses() {
            // Nothing starts anyway; that somebody was in the middle of it may be why.
            if row == Row::G {
                report.findings.push(Finding::new(FindingKind::Warning, message));
            }
            continue;
        }
        let finding = Finding::new(FindingKind::Row(row), message);
        report.findings.insert(0, finding);
        report.row = row;
        report.verdict = row.into();
    }
    report
}

/// What the marks say that are there; or that it is not known which are.
fn half_done<S: Storage>(storage: &S) -> Vec<(Row, String)> {
    match storage.list(Dir::Root) {
        Ok(names) => MARKS
            .into_iter()
            .filter(|(mark, _)| names.iter().any(|name| name == mark))
            .map(|(mark, what)| (Row::G, format!("{mark}: {what}")))
            .collect(),
        Err(error) => vec![(Row::I, format!("listing the data directory: {error}"))],
    }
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

fn scan_directory<S: Storage>(
    storage: &S,
    options: &VerifyOptions,
    until: RecoveryTarget,
    sink: &mut dyn Sink,
) -> LogReport {
    // A contradicted snapshot is detected only after reading the log up to its end. Each retry excludes one more
    // snapshot.
    let mut excluded: Vec<Lsn> = Vec::new();
    loop {
        match Scan::new(storage, options, until, &excluded).run(sink) {
            Outcome::Done(report) => return *report,
            Outcome::SnapshotContradicted(start) => {
                assert!(
                    !excluded.contains(&start),
                    "an excluded snapshot is not used again"
                );
                excluded.push(start);
                sink.reset();
            }
        }
    }
}
