//! Decides where each result file of the new directory comes from.

use std::collections::BTreeSet;

use idem_protocol::Lsn;
use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::snapshot::SnapshotItem;
use idem_protocol::wal::Record;
use idem_results::read_counts;
use idem_wal::results::{are_present, marks};

use crate::read::source::Source;
use crate::read::state::State;
use crate::terminal::progress;

/// The live files of a state.
#[derive(Default)]
pub(crate) struct Plan {
    /// The source has these files. A repair leaves them in place, and a restore copies or links them.
    pub(crate) reused: Vec<ListedFile>,
    /// The source has these files only as log, which gives the same bytes again.
    pub(super) replayed: Vec<ListedFile>,
    /// Each of these files is replaced by a new one with its visible items.
    pub(super) rewritten: Vec<ListedFile>,
}

impl Plan {
    /// Sorts the files of a state after [`seal_open_span`]. `first_damage` is that of the log.
    pub(super) fn new(
        source: &Source,
        state: &State,
        first_damage: Option<Lsn>,
        bad_files: &BTreeSet<FileId>,
    ) -> Plan {
        let last_seal = last_seal(state);
        // From here on, the state's files differ from those that the server wrote.
        let diverges_at = first_damage.map_or(last_seal, |damage| damage.min(last_seal));
        let last_hiding = last_hiding(state);

        let mut plan = Plan::default();
        for file in state.files() {
            let is_in_snapshot = file.id.seal < state.base;
            let is_original = is_in_snapshot || file.id.seal < diverges_at;
            let is_bad = bad_files.contains(&file.id) || marks::is_set(source, file.id);
            // A server never trusts a file after its snapshot, and the new directory lacks the log that could replace it.
            let is_usable = || match is_in_snapshot {
                true => are_present(source, &[file]),
                false => source.check_result_file(&file).is_ok(),
            };
            // A flush or a move inside a span changes the counts of its files, which the items alone do not give.
            let can_replay = !is_in_snapshot && first_damage.is_none() && last_hiding <= file.first;
            if is_original && !is_bad && is_usable() {
                plan.reused.push(file);
            } else if is_original && can_replay {
                plan.replayed.push(file);
            } else {
                plan.rewritten.push(file);
            }
        }
        plan
    }

    /// Stops reusing these files.
    pub(super) fn rewrite(&mut self, files: Vec<ListedFile>) {
        self.reused.retain(|file| !files.contains(file));
        self.rewritten.extend(files);
        self.rewritten.sort();
    }

    /// The damaged or missing files of the state's snapshot, by class and then by age.
    pub(super) fn damaged(&self, state: &State) -> Vec<ListedFile> {
        Vec::from_iter(
            self.rewritten
                .iter()
                .copied()
                .filter(|file| file.id.seal < state.base),
        )
    }

    /// An upper bound for the length of the replayed and the rewritten files.
    pub(super) fn written_bytes(&self) -> u64 {
        total_bytes(&self.replayed) + total_bytes(&self.rewritten)
    }

    /// The visible items of the reused files. Like DBSIZE, this includes the expired items of a live file.
    pub(super) fn reused_keys(&self, source: &Source, state: &State) -> u64 {
        let catalog = state.keyspace.catalog();
        let last_hiding = last_hiding(state);
        let mut keys = 0;
        for file in self.reused.iter().filter_map(|file| catalog.file(file.id)) {
            // The server repairs a file with unreadable counts. Only the report is too high then.
            let counts = (file.listed.first < last_hiding).then(|| read_counts(source, &file.listed));
            keys += match counts {
                Some(Ok(counts)) => catalog.visible_items(file, &counts),
                _ => file.listed.items.saturating_sub(file.tombstone_count()),
            };
        }
        keys
    }

    /// Makes the state list exactly the files of the new directory. `replacements` are those of the rewritten files.
    pub(super) fn update_catalog(&self, state: &mut State, replacements: &[ListedFile]) {
        let unchanged = BTreeSet::from_iter(self.reused.iter().chain(&self.replayed));
        for file in Vec::from_iter(state.keyspace.catalog().listed()) {
            if !unchanged.contains(&file) {
                state
                    .keyspace
                    .apply(state.lsn, state.time, 0, &Record::DropFile { file: file.id });
            }
        }
        for file in replacements {
            state.keyspace.load(state.time, 0, &SnapshotItem::File(*file));
        }
    }
}

/// Puts the items after the log's last Seal into files, because a snapshot holds no item.
pub(super) fn seal_open_span(state: &mut State) {
    // These files are always rewritten, which gives them their real names.
    state
        .keyspace
        .apply(last_seal(state), state.time, 0, &Record::Seal { nonce: 0 });
}

/// The last byte of the log comes after every item, and before the new snapshot.
fn last_seal(state: &State) -> Lsn {
    Lsn::new(state.lsn.get().saturating_sub(1))
}

/// Reads the files of the state's snapshot, and returns those that differ from their checksums.
pub(super) fn find_damaged(source: &Source, state: &State) -> Vec<FileId> {
    let mut files = Vec::from_iter(state.files().filter(|file| file.id.seal < state.base));
    progress::begin("checking result files", total_bytes(&files));
    files.retain(|file| source.check_result_file(file).is_err());
    Vec::from_iter(files.iter().map(|file| file.id))
}

pub(crate) fn total_bytes(files: &[ListedFile]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}

/// The position of the last record that has hidden a range, or 0.
fn last_hiding(state: &State) -> u64 {
    let positions = state
        .keyspace
        .catalog()
        .hidden_ranges()
        .filter_map(|range| match range {
            SnapshotItem::Hidden { below, .. } => Some(below),
            _ => None,
        });
    positions.max().unwrap_or(0)
}
