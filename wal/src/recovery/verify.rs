//! The entry points that read a data directory and return its verdict.

use idem_protocol::Lsn;

use super::cases::Row;
use super::leftovers;
use super::params::VerifyOptions;
use super::report::{Finding, FindingKind, LogReport};
use super::scan::{Outcome, Pass};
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

/// How often a live directory is read again when it changed under the reader.
const LIVE_ATTEMPTS: usize = 5;

/// Reads the directory and says what it is.
///
/// Reads only, through `storage`. Memory is bounded by the largest frame, and with `retain_tail` by the end of the newest
/// segment that no witness vouches for.
pub fn verify_log<S: Storage>(storage: &S, options: &VerifyOptions, sink: &mut dyn Sink) -> LogReport {
    verify_log_until(storage, options, RecoveryTarget::End, sink)
}

/// As [`verify_log`], for an earlier state: reading begins with the newest valid snapshot that ends within `until`, or at lsn 0.
/// A snapshot is no state before its end, so a newer one cannot be gone back from; it is read and stays a witness.
///
/// The verdict is on all that is read, from that start to the end of the log, and the sink gets all of it: what is beyond
/// `until` is the sink's to leave out. `HOLE` may only mean that the log does not reach back far enough for this state.
pub fn verify_log_until<S: Storage>(
    storage: &S,
    options: &VerifyOptions,
    until: RecoveryTarget,
    sink: &mut dyn Sink,
) -> LogReport {
    let attempts = if options.live { LIVE_ATTEMPTS } else { 1 };
    let mut report = judge_once(storage, options, until, sink);
    for _ in 1..attempts {
        // Files go and grow while a live directory is read in pieces; what is really damaged is so the next time too.
        if !report.row.refuses() {
            break;
        }
        sink.reset();
        report = judge_once(storage, options, until, sink);
    }
    if options.live && !report.row.refuses() && report.row != Row::New {
        vouch(&mut report);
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

/// Takes back what a live directory's verdict cannot know: only what a sync had covered is vouched for.
fn vouch(report: &mut LogReport) {
    let known_durable_lsn = report.end.as_ref().map_or(Lsn::ZERO, |end| end.known_durable_lsn);
    let unvouched = report.end.as_ref().map_or(0, |end| end.unvouched_records);
    report.live = true;
    report.records -= unvouched;
    report.end_lsn = known_durable_lsn.min(report.end_lsn);
    let vouched = report.end.as_ref().map(|end| end.vouched_time);
    let snapshot = report.snapshot.as_ref().map(|used| used.trailer.log_time);
    report.log_time = vouched.max(snapshot).unwrap_or_default();
    report.row = Row::B;
    report.verdict = Row::B.into();
    report
        .findings
        .retain(|finding| finding.kind == FindingKind::Warning);
}

fn judge_once<S: Storage>(
    storage: &S,
    options: &VerifyOptions,
    until: RecoveryTarget,
    sink: &mut dyn Sink,
) -> LogReport {
    // A snapshot that the log contradicts is found out only when the log has been read up to its end. There are at most
    // as many rounds as snapshots.
    let mut excluded: Vec<Lsn> = Vec::new();
    loop {
        match Pass::new(storage, options, until, &excluded).run(sink) {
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
