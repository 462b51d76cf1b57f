//! One scan of a data directory, from the control file to the bytes after L.
//!
//! [`Scan::run`] lists the files (`inventory`), checks that they are consistent (`checks`), and reads the frames up to L
//! (`frames`). It then collects the durability evidence (`evidence`) and selects the row.

mod checks;
mod evidence;
mod frames;
mod state;

use idem_protocol::control::Role;
use idem_protocol::{ClusterId, Lsn};

pub(super) use self::state::Scan;
use self::state::ScanEnd;
use super::cases::Row;
use super::inventory::{self, ControlStatus, SegmentFile, Snapshots};
use super::report::{Finding, FindingKind, LogEnd, LogReport, Verdict};
use super::sink::Sink;
use crate::reader::snapshot;
use crate::results;
use crate::storage::{Dir, Storage};

pub(super) enum Outcome {
    Done(Box<LogReport>),
    /// The log contradicts the snapshot with this start lsn. The caller scans again without it.
    SnapshotContradicted(Lsn),
}

impl<S: Storage> Scan<'_, S> {
    pub(super) fn run(mut self, sink: &mut dyn Sink) -> Outcome {
        let control = inventory::read_control(self.storage, &mut self.findings);
        let in_dir = |dir: Dir| move |error| (dir, error);
        let listed = inventory::list_segments(self.storage)
            .map_err(in_dir(Dir::Wal))
            .and_then(|segments| {
                let snapshots = snapshot::list(self.storage).map_err(in_dir(Dir::Snap))?;
                Ok((segments, snapshots))
            });
        let ((mut segments, misnamed_segments), (starts, misnamed_snapshots)) = match listed {
            Ok(listed) => listed,
            Err((dir, error)) => {
                self.read_failed("the directory", dir, "", &error);
                return self.finish(&control, Snapshots::default(), None, None);
            }
        };
        // An unreadable `results` must not stop a log that has its control file. Only the affected keys fail.
        let has_results = results::list(self.storage).map_or(true, |files| !files.is_empty());
        let has_data = !starts.is_empty() || !misnamed_snapshots.is_empty() || has_results;
        match inventory::is_new(self.storage, &control, &segments, has_data) {
            Ok(true) if misnamed_segments.is_empty() => {
                return Outcome::Done(Box::new(LogReport {
                    awaited_primary: control.awaited_primary().map(String::from),
                    ..self.report(Row::New, None, Lsn::ZERO)
                }));
            }
            Ok(_) => {}
            Err(error) => self.read_failed("the only segment", Dir::Wal, &segments[0].name, &error),
        }
        self.check_control(&control);
        if let ControlStatus::Valid(control) = &control
            && control.role == Role::ClusterNode
        {
            self.committed.0 = control.committed;
        }
        for name in misnamed_segments {
            let message = "the name ends in .wal but is not a valid segment name";
            self.note(Finding::reason(Row::Incomplete, message).at(Dir::Wal, &name, 0));
        }
        for name in misnamed_snapshots {
            let message = "not a valid snapshot name; the file is ignored";
            self.note(Finding::new(FindingKind::Warning(Verdict::Hole), message).at(Dir::Snap, &name, 0));
        }
        let identity = inventory::identity(&control, &segments);
        self.check_headers(&segments, identity);
        let snapshots = self.load_snapshots(&starts, identity.map(|(_, cluster)| cluster), sink);
        let uninitialized = self
            .take_uninitialized(&mut segments)
            .unwrap_or_else(|(name, error)| {
                self.read_failed("the newest segment", Dir::Wal, &name, &error);
                None
            });
        self.check_newest(&control, &segments);
        let reached = self.scan_log(segments, &snapshots, sink);
        if let Some(reached) = &reached
            && let Some(base) = self.ends.iter().find(|end| end.used)
            && !base.matches_log
            && base.end <= reached.lsn
        {
            return Outcome::SnapshotContradicted(base.start);
        }
        self.finish(&control, snapshots, reached, uninitialized)
    }

    fn load_snapshots(
        &mut self,
        starts: &[Lsn],
        cluster: Option<ClusterId>,
        sink: &mut dyn Sink,
    ) -> Snapshots {
        let all = self.options.all_snapshots;
        let mut snapshots =
            inventory::read_snapshots(self.storage, starts, self.excluded, cluster, all, sink);
        for finding in std::mem::take(&mut snapshots.findings) {
            self.note(finding);
        }
        snapshots
    }

    /// Reads the log from the base snapshot to L. Returns `None` if there is no segment or a read fails.
    fn scan_log(
        &mut self,
        mut segments: Vec<SegmentFile>,
        snapshots: &Snapshots,
        sink: &mut dyn Sink,
    ) -> Option<ScanEnd<S>> {
        if segments.is_empty() {
            self.note(Finding::reason(Row::Incomplete, "the log has no segments"));
            return None;
        }
        let start = snapshots.start_lsn();
        let first_needed = segments
            .partition_point(|segment| segment.first <= start)
            .saturating_sub(1);
        self.check_skipped(&segments[..=first_needed]);
        let needed = segments.split_off(first_needed);
        for segment in &needed {
            if let Err(error) = &segment.read {
                self.read_failed("a segment", Dir::Wal, &segment.name, error);
            }
        }
        self.check_chain(&needed, start);
        self.expect_ends(snapshots, &needed[0]);
        self.read_segments(needed, start, sink)
    }

    fn finish(
        mut self,
        found: &ControlStatus,
        snapshots: Snapshots,
        reached: Option<ScanEnd<S>>,
        uninitialized: Option<String>,
    ) -> Outcome {
        let control = match found {
            ControlStatus::Valid(control) => Some(control.as_ref().clone()),
            _ => None,
        };
        let lsn = match &reached {
            Some(reached) => reached.lsn,
            // A read failed, or there is no segment.
            None => self.read_to.max(snapshots.start_lsn()),
        };
        let end = reached.and_then(|reached| self.collect_evidence(reached, &snapshots, control.as_ref()));
        for stale in self
            .ends
            .iter()
            .filter(|end| !end.used && !end.matches_log && end.end <= lsn)
        {
            let name = idem_protocol::wal::snapshot_name(stale.start);
            let finding = Finding::new(
                FindingKind::Warning(Verdict::Bug),
                "the log contradicts this snapshot; it would not be used",
            );
            self.findings.push(finding.at(Dir::Snap, &name, 0).lsn(stale.end));
        }
        let row = self.evidence.classify();
        let mut report = self.report(row, end, lsn);
        report.control = control;
        report.uninitialized = uninitialized;
        report.snapshot = snapshots.used;
        Outcome::Done(Box::new(report))
    }

    fn report(self, row: Row, end: Option<LogEnd>, end_lsn: Lsn) -> LogReport {
        let mut findings = self.findings;
        findings.sort_by_key(|finding| finding.kind != FindingKind::Row(row));
        // The snapshot's time applies only if the log reaches the snapshot's end.
        let base_time = self.base.filter(|(end, _)| *end <= end_lsn).map(|(_, time)| time);
        LogReport {
            verdict: row.into(),
            row,
            live: false,
            end_lsn,
            log_time: self.read_time.max(base_time.unwrap_or_default()),
            records: self.records,
            skipped_segments: self.skipped,
            unread_segments: self.unread.into(),
            findings,
            segments: self.segments,
            control: None,
            awaited_primary: None,
            snapshot: None,
            epochs: self.epochs,
            end,
            uninitialized: None,
            dropped: self.dropped,
            committed: self.committed,
        }
    }
}
