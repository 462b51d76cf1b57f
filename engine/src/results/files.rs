//! The result files of a node, from their first item to their removal.
//!
//! ```text
//! Open ── full, unused, or a snapshot ends ─▶ Closing ── synced ─▶ Closed ── no entry refers to it ─▶ Unused ─▶ removed
//! ```

use std::collections::{BTreeMap, BTreeSet};

use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::{Deadline, UnixMs};

use crate::keyspace::Keyspace;
use crate::random::Random;

/// Lifetimes outside this range share the files of its ends: about a second and 100 days.
const LIFETIME_MS_MIN: u64 = 1 << 10;
const LIFETIME_MS_MAX: u64 = 1 << 33;

/// Retention keeps two snapshots, so two new ones release an unused file.
const SNAPSHOTS_KEPT: u8 = 2;

/// The deadline of a record that has none.
pub(super) const NEVER: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Closing,
    Closed,
    /// `snapshots` have been published since the last reference was gone.
    Unused {
        snapshots: u8,
    },
}

#[derive(Debug)]
struct File {
    state: State,
    bytes: u64,
    last_deadline_ms: u64,
    /// The search for stragglers has covered this file. Any that are left are unreadable.
    is_searched: bool,
}

/// The table of result files.
#[derive(Debug)]
pub struct Files {
    all: BTreeMap<FileId, File>,
    /// The open file of each class of lifetimes.
    open: BTreeMap<u32, FileId>,
    /// The files that the next spill closes.
    closing: Vec<FileId>,
    is_snapshot_running: bool,
    /// The set of unused files, or of kept snapshots, has changed since the last request for a removal.
    may_remove: bool,
    /// A file is longer than the newest snapshot says, because an operator has brought it back.
    is_list_outdated: bool,
    random: Random,
}

impl Files {
    pub(super) fn new(random: Random) -> Files {
        Files {
            all: BTreeMap::new(),
            open: BTreeMap::new(),
            closing: Vec::new(),
            is_snapshot_running: false,
            may_remove: false,
            is_list_outdated: false,
            random,
        }
    }

    /// The number of files on disk.
    pub fn count(&self) -> usize {
        self.all.values().filter(|file| file.bytes > 0).count()
    }

    /// The length of all files.
    pub fn bytes(&self) -> u64 {
        self.all.values().map(|file| file.bytes).sum()
    }

    /// Whether the node has no file, not even a lost one.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The length of the unused files that new snapshots would release.
    pub fn held_bytes(&self) -> u64 {
        let is_held =
            |file: &&File| matches!(file.state, State::Unused { snapshots } if snapshots < SNAPSHOTS_KEPT);
        self.all.values().filter(is_held).map(|file| file.bytes).sum()
    }

    /// Whether a copy of the newest snapshot would omit results that the node has. A snapshot is then due.
    pub fn is_list_outdated(&self) -> bool {
        self.is_list_outdated
    }

    /// Takes over the files of a start. `listed` comes from the loaded snapshot, and `found` has the lengths on disk.
    ///
    /// Later snapshots list the found length, so a missing or short file counts as lost from then on.
    pub(super) fn adopt(
        &mut self,
        keyspace: &Keyspace,
        listed: &[ListedFile],
        found: &BTreeMap<FileId, u64>,
    ) {
        self.is_list_outdated = listed.iter().any(|file| found.get(&file.id) > Some(&file.bytes));
        let unlisted = found
            .keys()
            .copied()
            .chain(keyspace.referenced_files().into_keys());
        let listed = listed
            .iter()
            .map(|file| (file.id, deadline_ms(file.last_deadline)));
        for (id, last_deadline_ms) in unlisted.map(|id| (id, NEVER)).chain(listed) {
            let file = File {
                state: State::Closed,
                bytes: found.get(&id).copied().unwrap_or(0),
                last_deadline_ms,
                is_searched: false,
            };
            self.all.insert(id, file);
        }
    }

    /// The open file for a record with this deadline, and the file's length. Lifetimes within a power of two share a file.
    pub(super) fn file_for(&mut self, deadline: Deadline, now: UnixMs) -> (FileId, u64) {
        let lifetime_ms = deadline_ms(deadline).saturating_sub(now.get());
        let class =
            lifetime_ms.clamp(LIFETIME_MS_MIN, LIFETIME_MS_MAX).ilog2() + u32::from(deadline.is_none());
        if let Some(id) = self.open.get(&class) {
            return (*id, self.all[id].bytes);
        }
        let mut id = FileId(self.random.next());
        while self.all.contains_key(&id) {
            id = FileId(self.random.next());
        }
        let file = File {
            state: State::Open,
            bytes: 0,
            last_deadline_ms: 0,
            is_searched: false,
        };
        self.all.insert(id, file);
        self.open.insert(class, id);
        (id, 0)
    }

    /// Records an item that was written and ends at `end`.
    pub(super) fn appended(&mut self, id: FileId, end: u64, deadline: Deadline) {
        let file = self.all.get_mut(&id).expect("an open file is not removed");
        (file.bytes, file.is_searched) = (end, false);
        file.last_deadline_ms = file.last_deadline_ms.max(deadline_ms(deadline));
    }

    /// Makes the next spill close the selected open files.
    pub(super) fn close(&mut self, is_selected: impl Fn(FileId) -> bool) {
        for (_, id) in self.open.extract_if(.., |_, id| is_selected(*id)) {
            self.all.get_mut(&id).expect("an open file is not removed").state = State::Closing;
            self.closing.push(id);
        }
    }

    pub(super) fn take_closing(&mut self) -> Vec<FileId> {
        std::mem::take(&mut self.closing)
    }

    pub(super) fn closed(&mut self, ids: &[FileId]) {
        for id in ids {
            self.all.get_mut(id).expect("a closing file is not removed").state = State::Closed;
        }
    }

    /// Notes the closed files that have lost their last reference.
    ///
    /// A running snapshot may already contain references that are gone now, so no file becomes unused during it.
    pub(super) fn sweep(&mut self, keyspace: &Keyspace) {
        if self.is_snapshot_running {
            return;
        }
        for (id, file) in &mut self.all {
            if file.state == State::Closed && !keyspace.refers_to(*id) {
                (file.state, self.may_remove) = (State::Unused { snapshots: 0 }, true);
            }
        }
    }

    /// The unused files, if a removal has a new chance. The caller removes those that no kept snapshot lists.
    pub fn take_unused(&mut self) -> Option<BTreeSet<FileId>> {
        if !std::mem::take(&mut self.may_remove) {
            return None;
        }
        let unused = self
            .all
            .iter()
            .filter(|(_, file)| matches!(file.state, State::Unused { .. }));
        Some(unused.map(|(id, _)| *id).collect::<BTreeSet<_>>()).filter(|unused| !unused.is_empty())
    }

    /// Makes [`Files::take_unused`] return the files again, because a pin or an error may have kept them.
    pub fn retry_removal(&mut self) {
        self.may_remove = true;
    }

    /// Forgets files of [`Files::take_unused`] that are gone.
    pub fn removed(&mut self, ids: &[FileId]) {
        ids.iter().for_each(|id| _ = self.all.remove(id));
    }

    pub(super) fn begin_snapshot(&mut self, keyspace: &Keyspace) {
        self.sweep(keyspace);
        self.is_snapshot_running = true;
    }

    /// The list for the running snapshot, or `None` while a file is not closed.
    pub(super) fn list(&self) -> Option<Vec<ListedFile>> {
        let used = self
            .all
            .iter()
            .filter(|(_, file)| !matches!(file.state, State::Unused { .. }));
        used.map(|(id, file)| {
            (file.state == State::Closed).then(|| ListedFile {
                id: *id,
                bytes: file.bytes,
                last_deadline: Deadline::at(if file.last_deadline_ms == NEVER {
                    0
                } else {
                    file.last_deadline_ms
                }),
            })
        })
        .collect()
    }

    pub(super) fn end_snapshot(&mut self, is_published: bool) {
        (self.is_snapshot_running, self.may_remove) = (false, true);
        self.is_list_outdated &= !is_published;
        for file in self.all.values_mut() {
            if let State::Unused { snapshots } = &mut file.state {
                *snapshots = snapshots.saturating_add(is_published.into());
            }
        }
    }

    /// The files that still have references although their last deadline is before `time_ms`, with that deadline. Each
    /// file is returned once.
    pub(super) fn take_overdue(&mut self, keyspace: &Keyspace, time_ms: u64) -> BTreeMap<FileId, u64> {
        let overdue = self.all.iter_mut().filter(|(id, file)| {
            file.last_deadline_ms < time_ms && !file.is_searched && keyspace.refers_to(**id)
        });
        overdue
            .map(|(id, file)| {
                file.is_searched = true;
                (*id, file.last_deadline_ms)
            })
            .collect()
    }
}

pub(super) fn deadline_ms(deadline: Deadline) -> u64 {
    if deadline.is_none() { NEVER } else { deadline.get() }
}
