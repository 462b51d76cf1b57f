//! Removes dead result files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use idem_engine::Space;
use idem_protocol::Lsn;
use idem_protocol::results::FileId;
use idem_protocol::snapshot::SNAPSHOTS_KEPT;
use idem_wal::housekeeping::{REMOVALS_PER_TASK, Task};

use crate::messages::Effect;
use crate::snapshots::Snapshots;
use crate::turn::Turn;

/// A snapshot for dead files waits this long per live file, if its Seal would add files. Otherwise each dead file would
/// cause two Seals, and the files would multiply.
const DELAY_PER_FILE: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Dead {
    bytes: u64,
    /// The log below this lsn proves the death.
    proven_at: Lsn,
    /// From this count of snapshots on, only a pin can keep a snapshot that lists the file.
    unlisted_at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Removal {
    dead: BTreeMap<FileId, Dead>,
    /// The length of the dead files.
    pub(crate) bytes: u64,
    /// The part of it that new snapshots would release, as of the last removal.
    held_bytes: u64,
    /// A removal has a new chance.
    pub(crate) is_due: bool,
    is_running: bool,
    /// The start of the running removal, if it draws on the budget.
    charged_from: Option<Duration>,
    resume_at: Duration,
    /// A replica has removed these expired files, although its log ends earlier.
    discarded: BTreeSet<FileId>,
}

impl Removal {
    pub(crate) fn files(&self) -> usize {
        self.dead.len()
    }

    pub(crate) fn add(&mut self, id: FileId, bytes: u64, proven_at: Lsn, snapshots: &Snapshots) {
        let unlisted_at = snapshots.count + u64::from(SNAPSHOTS_KEPT) + u64::from(snapshots.is_running());
        self.discarded.remove(&id);
        self.dead.entry(id).or_insert_with(|| {
            self.bytes += bytes;
            Dead {
                bytes,
                proven_at,
                unlisted_at,
            }
        });
        self.is_due = true;
    }

    /// Repeats the removals, which may have failed.
    pub(crate) fn retry(&mut self) {
        self.is_due = true;
        self.discarded.clear();
    }

    /// Removes the files that no snapshot lists. Housekeeping cannot see the list of a running snapshot.
    pub(crate) fn advance<L>(&mut self, space: Space, snapshots: &Snapshots, turn: &mut Turn<'_, L>) {
        let (now, is_urgent) = (turn.inputs.now, space > Space::Ample);
        let may_start = !self.is_running && (is_urgent || now >= self.resume_at);
        if may_start && !snapshots.is_running() && std::mem::take(&mut self.is_due) {
            self.start(self.dead.keys().copied().collect(), Task::RemoveResults, turn);
            self.charged_from = (self.is_running && !is_urgent).then_some(now);
        }
    }

    /// Removes the files that nothing can revive, although snapshots list them.
    ///
    /// A replica that `is_stuck` cannot append the record that ends a file, so it follows its primary's time. The file stays
    /// in the index until that record arrives. Its keys thus give `IOERR` meanwhile, and never a miss.
    pub(crate) fn discard<L>(&mut self, is_stuck: bool, turn: &mut Turn<'_, L>) {
        if self.is_running {
            return;
        }
        let proven = self
            .dead
            .iter()
            .filter(|(_, dead)| dead.proven_at <= turn.final_lsn());
        let mut ids = BTreeSet::from_iter(proven.map(|(id, _)| *id));
        if is_stuck && turn.inputs.has_primary {
            let until = turn.primary_time();
            let catalog = turn.node.catalog();
            let expired = catalog
                .listed()
                .filter(|file| file.last_deadline.has_expired(until) && file.id.seal <= catalog.indexed());
            ids.extend(
                expired
                    .map(|file| file.id)
                    .filter(|id| self.discarded.insert(*id)),
            );
        }
        self.start(ids, Task::DiscardResults, turn);
    }

    fn start<L>(
        &mut self,
        ids: BTreeSet<FileId>,
        task: fn(BTreeSet<FileId>) -> Task,
        turn: &mut Turn<'_, L>,
    ) {
        self.is_running = !ids.is_empty();
        turn.effects
            .extend(self.is_running.then(|| Effect::Housekeep(task(ids))));
    }

    pub(crate) fn removed<L>(&mut self, ids: &[FileId], snapshots: &Snapshots, turn: &Turn<'_, L>) {
        let may_have_more = ids.len() >= REMOVALS_PER_TASK;
        self.is_due |= may_have_more;
        // A removal of a few files spends most of its time behind other tasks of housekeeping.
        if let Some(began) = self.charged_from.take().filter(|_| may_have_more) {
            self.resume_at = turn.charge_since(began);
        }
        self.bytes -= ids
            .iter()
            .filter_map(|id| self.dead.remove(id))
            .map(|dead| dead.bytes)
            .sum::<u64>();
        let held = self
            .dead
            .values()
            .filter(|dead| dead.unlisted_at > snapshots.count);
        (self.is_running, self.held_bytes) = (false, held.map(|dead| dead.bytes.max(1)).sum());
    }

    /// Whether dead files make a snapshot due.
    pub(crate) fn wants_snapshot<L>(&self, snapshots: &Snapshots, turn: &Turn<'_, L>) -> bool {
        let has_start = turn.node.is_replica()
            && turn.node.catalog().span_start() > snapshots.newest.unwrap_or_default().0;
        let is_prompt =
            has_start || !turn.span_has_items() || self.held_bytes >= turn.node.catalog().file_bytes() / 4;
        let delay = if is_prompt {
            Duration::ZERO
        } else {
            DELAY_PER_FILE * turn.files()
        };
        self.held_bytes > 0 && !self.is_running && turn.inputs.now >= snapshots.rested_at + delay
    }
}
