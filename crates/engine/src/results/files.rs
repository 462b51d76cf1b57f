//! The result files of a node, from their first item to their removal.
//!
//! ```text
//! Open ── full, unused, or a snapshot ends ─▶ Closing ── synced ─▶ Closed ── no entry refers to it ─▶ Unused ─▶ removed
//! ```

use std::collections::{BTreeMap, BTreeSet};

use idem_protocol::results::{FileId, ListedFile};
use idem_protocol::snapshot::SNAPSHOTS_KEPT;
use idem_protocol::{Deadline, UnixMs};

use crate::keyspace::Keyspace;
use crate::random::Random;

/// Lifetimes outside this range share the files of its ends: about a second and 100 days.
const LIFETIME_MS_MIN: u64 = 1 << 10;
const LIFETIME_MS_MAX: u64 = 1 << 33;

/// The expiry index removes an entry within this time after its deadline.
pub(super) const GRACE_MS: u64 = 1000;

/// The shortest interval between two searches for the stragglers of one file.
const SEARCH_AGAIN_MS_MIN: u64 = 60_000;

/// The same for a damaged file. Another node may soon be able to supply its lost records.
const REPAIR_AGAIN_MS_MIN: u64 = 1000;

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
    /// The earliest time of the next search for stragglers. The last search may have failed to read some.
    search_at_ms: u64,
    /// A straggler may have moved to another file. The log does not record that, so a start could look for it here.
    has_moved_records: bool,
    /// Snapshots list this file, but the disk lacks it.
    is_missing: bool,
    /// All records of a damaged file count as stragglers.
    is_damaged: bool,
    is_hurried: bool,
    /// The time of the first search since the file is damaged or hurried.
    repair_began_ms: Option<u64>,
}

impl File {
    fn new(state: State, bytes: u64, last_deadline_ms: u64) -> File {
        File {
            state,
            bytes,
            last_deadline_ms,
            search_at_ms: 0,
            has_moved_records: false,
            is_missing: false,
            is_damaged: false,
            is_hurried: false,
            repair_began_ms: None,
        }
    }

    fn is_unused(&self) -> bool {
        matches!(self.state, State::Unused { .. })
    }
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
    /// The number of new snapshots that it takes until the kept lists match the disk again.
    outdated_lists: u8,
    /// The bytes that were appended since the newest snapshot.
    spilled_since_snapshot: u64,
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
            outdated_lists: 0,
            spilled_since_snapshot: 0,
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

    /// The files that entries may refer to, with their lengths.
    pub fn used(&self) -> Vec<(FileId, u64)> {
        let used = self
            .all
            .iter()
            .filter(|(_, file)| !file.is_unused() && file.last_deadline_ms > 0);
        used.map(|(id, file)| (*id, file.bytes)).collect()
    }

    /// Searches a damaged file again at once, because a node that may have its lost records is waiting for a copy.
    pub fn hurry_repair(&mut self, id: FileId) {
        if let Some(file) = self.all.get_mut(&id).filter(|file| !file.is_hurried) {
            (file.is_hurried, file.search_at_ms, file.repair_began_ms) = (true, 0, None);
        }
    }

    /// Whether a search has begun since [`Files::hurry_repair`].
    pub(super) fn is_repair_begun(&self, id: FileId) -> bool {
        self.all
            .get(&id)
            .is_some_and(|file| file.is_hurried && file.repair_began_ms.is_some())
    }

    /// The number of damaged files that are still on disk or still needed.
    pub fn damaged(&self) -> usize {
        self.all.values().filter(|file| file.is_damaged).count()
    }

    /// Makes all records leave a damaged file. Returns false if that has begun, or if no entry needs the file.
    pub fn note_damage(&mut self, id: FileId) -> bool {
        let Some(file) = self
            .all
            .get_mut(&id)
            .filter(|file| !file.is_damaged && !file.is_unused())
        else {
            return false;
        };
        (file.is_damaged, file.search_at_ms) = (true, 0);
        self.close(|open| open == id);
        true
    }

    /// The length of the unused files that new snapshots would release.
    pub fn held_bytes(&self) -> u64 {
        let is_held =
            |file: &&File| matches!(file.state, State::Unused { snapshots } if snapshots < SNAPSHOTS_KEPT);
        self.all.values().filter(is_held).map(|file| file.bytes).sum()
    }

    /// Whether a kept snapshot lists a file as lost that is back, or lists a missing or damaged file that no entry needs. A snapshot is then due.
    pub fn is_list_outdated(&self) -> bool {
        self.outdated_lists > 0
    }

    /// The bytes that were spilled since the newest snapshot. A start would spill them again.
    pub fn spilled_since_snapshot(&self) -> u64 {
        self.spilled_since_snapshot
    }

    /// Whether the entries of a used file become removable after `from`, and not after `to`.
    pub(crate) fn expires_between(&self, from: UnixMs, to: UnixMs) -> bool {
        let used = self.all.values().filter(|file| !file.is_unused());
        used.map(|file| file.last_deadline_ms.saturating_add(GRACE_MS))
            .any(|time_ms| from.get() < time_ms && time_ms <= to.get())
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
        let is_back = |file: &ListedFile| found.get(&file.id) > Some(&file.bytes);
        self.outdated_lists = listed.iter().any(is_back).into();
        let unlisted = found
            .keys()
            .copied()
            .chain(keyspace.referenced_files().into_keys());
        let bytes = |id| found.get(&id).copied().unwrap_or(0);
        for id in unlisted {
            let mut file = File::new(State::Closed, bytes(id), NEVER);
            // An older snapshot may still have stragglers in it.
            file.has_moved_records = true;
            self.all.insert(id, file);
        }
        for listed in listed {
            let mut file = File::new(State::Closed, bytes(listed.id), deadline_ms(listed.last_deadline));
            file.is_missing = !found.contains_key(&listed.id);
            // Scrubbing checks only the found length.
            file.is_damaged = file.bytes < listed.bytes && keyspace.refers_to(listed.id);
            self.all.insert(listed.id, file);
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
        self.all.insert(id, File::new(State::Open, 0, 0));
        self.open.insert(class, id);
        (id, 0)
    }

    /// Records an item that was written and ends at `end`.
    pub(super) fn appended(&mut self, id: FileId, end: u64, deadline: Deadline) {
        let file = self.all.get_mut(&id).expect("an open file is not removed");
        self.spilled_since_snapshot += end - file.bytes;
        (file.bytes, file.search_at_ms) = (end, 0);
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
                if file.is_damaged {
                    // Until both snapshots are new, a start would look for the moved records here.
                    self.outdated_lists = SNAPSHOTS_KEPT;
                }
            }
        }
    }

    /// The unused files, if a removal has a new chance. The caller removes those that no kept snapshot lists.
    pub fn take_unused(&mut self) -> Option<BTreeSet<FileId>> {
        if !std::mem::take(&mut self.may_remove) {
            return None;
        }
        self.select(File::is_unused)
    }

    /// The unused files whose references a replay of the present log would end.
    ///
    /// Once that log is synced and committed, a full disk may lose them although snapshots list them.
    pub fn dead(&self) -> Option<BTreeSet<FileId>> {
        self.select(|file| file.is_unused() && !file.has_moved_records)
    }

    /// Notes that the caller removes these dead files. New snapshots are due afterwards, so that no list names them.
    pub fn discard(&mut self, ids: &BTreeSet<FileId>) {
        for id in ids {
            self.all.entry(*id).and_modify(|file| file.is_missing = true);
        }
    }

    fn select(&self, is_selected: impl Fn(&File) -> bool) -> Option<BTreeSet<FileId>> {
        let selected = self.all.iter().filter(|(_, file)| is_selected(file));
        Some(selected.map(|(id, _)| *id).collect::<BTreeSet<_>>()).filter(|ids| !ids.is_empty())
    }

    pub(super) fn note_moved_record(&mut self, id: FileId) {
        self.all
            .entry(id)
            .and_modify(|file| file.has_moved_records = true);
    }

    /// Makes [`Files::take_unused`] return the files again, because a pin or an error may have kept them.
    pub fn retry_removal(&mut self) {
        self.may_remove = true;
    }

    /// Forgets unused files that are gone.
    pub fn removed(&mut self, ids: &[FileId]) {
        for id in ids {
            if self.all.remove(id).is_some_and(|file| file.is_missing) {
                self.outdated_lists = SNAPSHOTS_KEPT;
            }
        }
    }

    pub(super) fn begin_snapshot(&mut self, keyspace: &Keyspace) {
        self.sweep(keyspace);
        self.is_snapshot_running = true;
    }

    /// The list for the running snapshot, or `None` while a file is not closed.
    pub(super) fn list(&self) -> Option<Vec<ListedFile>> {
        // A file whose first write has failed would look like a lost one.
        let never_had_items = |file: &File| file.state == State::Closed && file.last_deadline_ms == 0;
        let used = self
            .all
            .iter()
            .filter(|(_, file)| !file.is_unused() && !never_had_items(file));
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
        if !is_published {
            return;
        }
        (self.outdated_lists, self.spilled_since_snapshot) = (self.outdated_lists.saturating_sub(1), 0);
        for file in self.all.values_mut() {
            if let State::Unused { snapshots } = &mut file.state {
                *snapshots = snapshots.saturating_add(1);
            }
        }
    }

    /// The files that still have references although their last deadline is before `time_ms`, with that deadline. A
    /// damaged file has the deadline 0.
    ///
    /// A file whose stragglers were unreadable is returned again, at intervals that double.
    pub(super) fn take_overdue(&mut self, keyspace: &Keyspace, time_ms: u64) -> BTreeMap<FileId, u64> {
        let overdue = self.all.iter_mut().filter(|(id, file)| {
            (file.is_damaged || file.last_deadline_ms < time_ms)
                && file.search_at_ms <= time_ms
                && keyspace.refers_to(**id)
        });
        overdue
            .map(|(id, file)| {
                if file.is_damaged {
                    let began_ms = *file.repair_began_ms.get_or_insert(time_ms);
                    // The next node that waits for a copy may be another one.
                    file.is_hurried &= time_ms < began_ms + SEARCH_AGAIN_MS_MIN;
                    file.search_at_ms = time_ms + time_ms.saturating_sub(began_ms).max(REPAIR_AGAIN_MS_MIN);
                    return (*id, 0);
                }
                file.search_at_ms = time_ms + (time_ms - file.last_deadline_ms).max(SEARCH_AGAIN_MS_MIN);
                (*id, file.last_deadline_ms)
            })
            .collect()
    }
}

pub(super) fn deadline_ms(deadline: Deadline) -> u64 {
    if deadline.is_none() { NEVER } else { deadline.get() }
}
