//! `verify --deep`: replays the whole retained log.
//!
//! Transitions can be checked only against an exact state. Checking starts at the oldest base, pauses at a gap, and
//! resumes at the end of the next snapshot. Only one state is in memory at a time.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};

use idem_cli::text::Escaped;
use idem_engine::digest::Digest;
use idem_protocol::results::Place;
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::{Record, snapshot_name};
use idem_protocol::{Deadline, Lsn};
use idem_wal::recovery::{FindingKind, LogReport};
use idem_wal::storage::Dir;

use super::transition;
use crate::read::log::{Cause, Entry, Gap, Log};
use crate::read::source::Source;
use crate::read::state::{State, Target, load_snapshot};
use crate::terminal::exit::{Exit, Result};
use crate::terminal::output::{Object, note, object};
use crate::terminal::progress;

/// Further findings are only counted.
const LISTED_MAX: usize = 100;
/// [`KnownItems`] then has about 35 MB.
const ITEMS_MAX: usize = 900_000;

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
    /// The findings that recovery tolerates. The verdict's report has their texts.
    pub(super) warnings: u64,
    /// The highest exit code of all those findings.
    pub(super) exit: Option<Exit>,
    /// Each gap and contradiction as JSON and as text.
    pub(super) findings: Vec<(Object, String)>,
    items: KnownItems,
}

/// Checks the log up to the end in `verdict`, which already covers anything wrong after that.
pub(super) fn check(source: &Source, verdict: &LogReport) -> Result<DeepReport> {
    let end = verdict.end_lsn;
    let mut snapshots_by_end = BTreeMap::new();
    for start in source.snapshots()? {
        if let Ok(state) = load_snapshot(source, start, Target::Lsn(end))? {
            snapshots_by_end.insert(state.lsn, (start, summary(&state)));
        }
    }
    let mut report = DeepReport::default();
    for finding in &verdict.findings {
        if let FindingKind::Warning(fault) = finding.kind {
            report.warnings += 1;
            report.exit = report.exit.max(Some(fault.into()));
        }
    }
    let mut state = Some(State::new(source));
    let retained_bytes = end.get().saturating_sub(source.first_lsn()?.get());
    progress::begin("replaying the log", retained_bytes);
    let mut log = Log::open(source, Lsn::ZERO..end)?.salvage(true);
    while let Some(next) = log.next_record()? {
        let entry = match next {
            Ok(entry) => entry,
            Err(gap) => {
                report.add_gap(&gap);
                continue;
            }
        };
        state.take_if(|state| state.lsn != entry.raw.lsn);
        if state.is_none()
            && let Some((start, _)) = snapshots_by_end.get(&entry.raw.lsn)
        {
            state = load_snapshot(source, *start, Target::End)?.ok();
            if let Some(state) = &state {
                let read = state.each_key(None, |key| {
                    if let Some(item) = key.item {
                        report.items.add(state, key.db, key.key, (item, key.deadline));
                    }
                    Ok(())
                });
                if let Err(error) = read {
                    note!(
                        "cannot read the snapshot's results, so --deep can miss a second BEGIN of their keys: {error}"
                    );
                }
            }
        }
        let Some(state) = &mut state else { continue };
        report.check_record(state, &entry);
        if let Some((start, expected)) = snapshots_by_end.get(&state.lsn) {
            report.check_snapshot(state, *start, *expected);
        }
    }
    Ok(report)
}

/// A digest of all that a snapshot contributes to a state. It reads no result file, because the list has their checksums.
fn summary(state: &State) -> Digest {
    let mut digest = Digest::default();
    let catalog = state.keyspace.catalog();
    for (db, entry) in state.live().filter(|(_, entry)| entry.item().is_none()) {
        digest.add(db, entry.key(), entry.deadline(), Some(entry.value()));
    }
    let files = state.files().filter_map(|file| catalog.file(file.id));
    let tombstones = files
        .flat_map(|file| file.tombstones(0))
        .map(|(item, bucket)| SnapshotItem::Tombstone(item, bucket));
    // A node may forget a range that lies below all files.
    let oldest = state.files().map(|file| file.first).min().unwrap_or(u64::MAX);
    let ranges = catalog
        .hidden_ranges()
        .filter(|range| matches!(range, SnapshotItem::Hidden { below, .. } if *below > oldest));
    for item in state
        .files()
        .map(SnapshotItem::File)
        .chain(tombstones)
        .chain(ranges)
    {
        let mut bytes = Vec::new();
        item.encode(state.lsn, state.time, 0, &mut bytes);
        digest.add(0, &bytes, Deadline::NONE, None);
    }
    digest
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
            self.list(gap.exit(), gap_json(gap), gap.to_string());
        }
    }

    fn check_record(&mut self, state: &mut State, entry: &Entry<'_>) {
        self.from.get_or_insert(entry.raw.lsn);
        self.records += 1;
        let mut hidden = None;
        state.apply_if(entry, |before, part| {
            let has_item = part.key().is_some_and(|key| self.items.has(before, part.db, key));
            let after_tombstone = hidden
                .take()
                .is_some_and(|(db, key): (u8, Vec<u8>)| (db, Some(&key[..])) == (part.db, part.key()));
            if let Record::Tombstone { key, item } = part.record
                && before.keyspace.catalog().is_visible(part.db, key, item)
            {
                hidden = Some((part.db, key.to_vec()));
            }
            if let Some((key, deadline, _)) = part.item() {
                let place = Place::new(part.position(&entry.raw).get(), entry.raw.time, deadline);
                self.items.add(before, part.db, key, (place, deadline));
            }
            if let Some(invalid) = transition::check(before, part, has_item, after_tombstone) {
                let lsn = entry.raw.lsn.get();
                let db = part.db;
                let key = Escaped(part.key().unwrap_or_default());
                let json = object! {
                    finding: invalid.message, kind: invalid.kind, lsn: lsn, time_ms: entry.raw.time.get(),
                    db: db, key: key, file: entry.file, offset: entry.offset,
                };
                self.contradictions += 1;
                self.list(
                    Exit::Bug,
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

    fn check_snapshot(&mut self, state: &State, start: Lsn, expected: Digest) {
        self.snapshots += 1;
        if summary(state) != expected {
            let file = Dir::Snap.join(&snapshot_name(start));
            let message = "the snapshot differs from the replayed log";
            let json =
                object! { finding: message, kind: "snapshot_differs", lsn: state.lsn.get(), file: file };
            self.contradictions += 1;
            self.list(Exit::Bug, json, format!("{file}: {message}"));
        }
    }

    fn list(&mut self, exit: Exit, json: Object, text: String) {
        self.exit = self.exit.max(Some(exit));
        if self.findings.len() < LISTED_MAX {
            self.findings.push((json, text));
        }
    }
}

/// Remembers the items that the table lacks, so that `--deep` finds a second BEGIN of an old key.
///
/// It has the newest item of each key, by a hash of the key. Too many items make it a random sample.
#[derive(Default)]
struct KnownItems {
    items: HashMap<u64, (Place, Deadline)>,
    hasher: RandomState,
    /// The hashes of the sample end with this many zero bits.
    zeros: u32,
}

impl KnownItems {
    fn add(&mut self, state: &State, db: u8, key: &[u8], item: (Place, Deadline)) {
        let hash = self.hasher.hash_one((db, key));
        if hash.trailing_zeros() >= self.zeros {
            self.items.insert(hash, item);
        }
        if self.items.len() >= ITEMS_MAX {
            self.items
                .retain(|_, (_, deadline)| !deadline.has_expired(state.time));
            if self.items.len() > ITEMS_MAX / 4 * 3 {
                self.zeros += 1;
                self.items.retain(|hash, _| hash.trailing_zeros() >= self.zeros);
                note!(
                    "to bound its memory, --deep now follows 1 in {} of the older completed records",
                    1_u64 << self.zeros
                );
            }
        }
    }

    /// Whether the key is known to have a visible, live item.
    fn has(&self, state: &State, db: u8, key: &[u8]) -> bool {
        let recent = state
            .get(db, key)
            .and_then(|entry| Some((entry.item()?, entry.deadline())));
        let item = recent.or_else(|| self.items.get(&self.hasher.hash_one((db, key))).copied());
        item.is_some_and(|(place, deadline)| state.shows(db, key, place, deadline))
    }
}
