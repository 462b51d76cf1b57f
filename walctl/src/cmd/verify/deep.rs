//! `verify --deep`: replays the whole retained log.
//!
//! Transitions can be checked only against an exact state. Checking starts at the oldest base, pauses at a gap, and
//! resumes at the end of the next snapshot. Only one state is in memory at a time.

use std::collections::BTreeMap;

use idem_cli::text::Escaped;
use idem_protocol::Lsn;
use idem_protocol::wal::snapshot_name;
use idem_wal::storage::Dir;

use super::transition;
use crate::exit::Result;
use crate::log::{Cause, Entry, Gap, Log};
use crate::output::{Object, note, object};
use crate::source::Source;
use crate::state::{Checksum, State, Target, load_snapshot};

/// Further findings are only counted.
const LISTED_MAX: usize = 100;

#[derive(Default)]
pub(super) struct DeepReport {
    /// The first record that was checked.
    pub(super) from: Option<Lsn>,
    pub(super) records: u64,
    /// Snapshots that were compared with the replayed state.
    pub(super) snapshots: u64,
    /// Invalid transitions and differing snapshots.
    pub(super) contradictions: u64,
    pub(super) gaps: u64,
    /// Each finding as JSON and as text.
    pub(super) findings: Vec<(Object, String)>,
}

/// Checks the log up to `end`. The verdict already covers anything wrong after that.
pub(super) fn check(source: &Source, end: Lsn) -> Result<DeepReport> {
    let mut snapshots_by_end = BTreeMap::new();
    for start in source.snapshots().unwrap_or_default() {
        if let Ok(state) = load_snapshot(source, start, Target::Lsn(end))? {
            // A server may remove the snapshot's files meanwhile.
            let checksum = state.checksum().ok();
            snapshots_by_end.insert(state.lsn, (start, checksum));
        }
    }
    let mut report = DeepReport::default();
    let mut state = Some(State::new(source));
    let mut log = Log::open(source, Lsn::ZERO..end)?.salvage(true);
    while let Some(next) = log.next_record()? {
        let Ok(entry) = next.inspect_err(|gap| report.add_gap(gap)) else {
            continue;
        };
        state.take_if(|state| state.lsn != entry.raw.lsn);
        if state.is_none()
            && let Some((start, _)) = snapshots_by_end.get(&entry.raw.lsn)
        {
            state = load_snapshot(source, *start, Target::End)?.ok();
        }
        let Some(state) = &mut state else { continue };
        report.check_record(state, &entry);
        if let Some((start, checksum)) = snapshots_by_end.get(&state.lsn) {
            report.check_snapshot(state, *start, checksum.as_ref());
        }
    }
    Ok(report)
}

fn gap_json(gap: &Gap) -> Object {
    let (expected, found) = gap.crcs.unzip();
    object! {
        finding: gap.message,
        file: gap.file,
        offset: gap.offset,
        lsn: gap.from.get(),
        to_lsn: gap.to.map(Lsn::get),
        expected_crc: expected,
        found_crc: found,
    }
}

impl DeepReport {
    fn add_gap(&mut self, gap: &Gap) {
        if gap.cause != Cause::Retention {
            self.gaps += 1;
            self.list(gap_json(gap), gap.to_string());
        }
    }

    fn check_record(&mut self, state: &mut State, entry: &Entry<'_>) {
        self.from.get_or_insert(entry.raw.lsn);
        self.records += 1;
        state.apply_if(entry, |before, part| {
            if let Some(invalid) = transition::check(before, part) {
                let (lsn, db, key) = (
                    entry.raw.lsn.get(),
                    part.db,
                    Escaped(part.key().unwrap_or_default()),
                );
                let json = object! {
                    finding: invalid.message, kind: invalid.kind, lsn: lsn, time_ms: entry.raw.time.get(),
                    db: db, key: key, file: entry.file, offset: entry.offset,
                };
                self.contradictions += 1;
                self.list(
                    json,
                    format!(
                        "lsn {lsn}, db {db}, key {key}: {} ({})",
                        invalid.message, invalid.kind
                    ),
                );
            }
            true
        });
    }

    fn check_snapshot(&mut self, state: &State, start: Lsn, expected: Option<&Checksum>) {
        // A lost result changes a digest. The check of the result files reports it.
        let replayed = state.checksum().ok();
        let digest = |checksum: &Checksum| checksum.lost.is_empty().then_some(checksum.digest);
        let file = Dir::Snap.join(&snapshot_name(start));
        let Some((replayed, expected)) = replayed.as_ref().and_then(digest).zip(expected.and_then(digest))
        else {
            return note!(
                "{file} was not compared with the log, because a result is lost or was just removed"
            );
        };
        self.snapshots += 1;
        if replayed != expected {
            let message = "the snapshot differs from the replayed log";
            let json =
                object! { finding: message, kind: "snapshot_differs", lsn: state.lsn.get(), file: file };
            self.contradictions += 1;
            self.list(json, format!("{file}: {message}"));
        }
    }

    fn list(&mut self, json: Object, text: String) {
        if self.findings.len() < LISTED_MAX {
            self.findings.push((json, text));
        }
    }
}
