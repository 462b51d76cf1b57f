//! Keeps the completed records in memory below a limit, one [`Spill`] at a time.

use std::collections::BTreeMap;

use idem_protocol::UnixMs;
use idem_protocol::results::{Append, FileId, Item, ListedFile, Reference, Spill};

use super::files::Files;
use super::loads::Load;
use super::stragglers::Search;
use crate::keyspace::Keyspace;
use crate::random::Random;

/// One spill encodes about this many bytes at most, which takes well under a millisecond.
const SPILL_BYTES_MAX: u64 = 512 << 10;
/// A record counts as this many bytes more, because small records cost more time per byte.
const RECORD_COST_BYTES: u64 = 256;
/// Writes wait only after spilling is behind by this much, however small the limit is.
const LAG_BYTES_MIN: u64 = 1 << 20;
/// A pause may bring this many bytes of stragglers into memory, however small the limit is.
const MOVED_IN_PAUSE_BYTES_MIN: u64 = 16 << 20;
/// Offsets have 32 bits.
const FILE_BYTES_MAX: u64 = 1 << 32;

/// The state of spilling. Its methods must always get the same keyspace.
#[derive(Debug)]
pub struct Spiller {
    /// 0 means no limit.
    limit_bytes: u64,
    /// Resident bytes from before a lower limit or a pause. Writes do not wait for them.
    backlog_bytes: u64,
    file_bytes_max: u64,
    files: Files,
    stragglers: Search,
    is_writing: bool,
    is_paused: bool,
    /// The stragglers that the present pause has brought into memory.
    moved_in_pause_bytes: u64,
    /// A snapshot waits until all files are closed.
    is_list_wanted: bool,
}

impl Spiller {
    /// A spiller without a limit. `seed` must be random, because it names the files.
    pub fn new(seed: [u64; 4]) -> Spiller {
        Spiller {
            limit_bytes: 0,
            backlog_bytes: 0,
            file_bytes_max: FILE_BYTES_MAX,
            files: Files::new(Random::seeded(seed).fork()),
            stragglers: Search::default(),
            is_writing: false,
            is_paused: false,
            moved_in_pause_bytes: 0,
            is_list_wanted: false,
        }
    }

    /// The table of files.
    pub fn files(&self) -> &Files {
        &self.files
    }

    /// The table of files, for their removal.
    pub fn files_mut(&mut self) -> &mut Files {
        &mut self.files
    }

    /// Sets the limit for resident records (0 = none), and the length at which a file is closed.
    pub fn configure(&mut self, keyspace: &Keyspace, limit_bytes: u64, file_bytes: u64) {
        if limit_bytes != self.limit_bytes {
            (self.limit_bytes, self.backlog_bytes) = (limit_bytes, keyspace.resident_bytes());
        }
        self.file_bytes_max = file_bytes.min(FILE_BYTES_MAX);
    }

    /// Takes over the files of a start. `listed` comes from the loaded snapshot, and `found` has the lengths on disk.
    pub fn adopt(&mut self, keyspace: &Keyspace, listed: &[ListedFile], found: &BTreeMap<FileId, u64>) {
        self.files.adopt(keyspace, listed, found);
    }

    /// Stops or resumes spilling, because the disk lacks space or fails. Files are still closed.
    pub fn set_paused(&mut self, keyspace: &Keyspace, is_paused: bool) {
        if std::mem::replace(&mut self.is_paused, is_paused) {
            (self.backlog_bytes, self.moved_in_pause_bytes) = (keyspace.resident_bytes(), 0);
        }
    }

    /// Whether spilling is paused. The node then refuses new data, but accepts completions.
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// The resident bytes above the limit.
    pub fn excess_bytes(&self, keyspace: &Keyspace) -> u64 {
        match self.limit_bytes {
            0 => 0,
            limit => keyspace.resident_bytes().saturating_sub(limit),
        }
    }

    /// Whether writes must wait for a spill.
    #[inline]
    pub fn is_behind(&self, keyspace: &Keyspace) -> bool {
        let (limit, backlog) = (self.limit_bytes, self.backlog_bytes);
        limit != 0
            && keyspace.resident_bytes() > limit.max(backlog) + limit.max(LAG_BYTES_MIN)
            && !self.is_paused
    }

    /// The next step, if one is due and none is running. The caller performs it and calls [`Spiller::finish`].
    pub fn next_spill(&mut self, keyspace: &Keyspace, log_time: UnixMs) -> Option<Spill> {
        if self.is_writing {
            return None;
        }
        let mut spill = Spill::default();
        if self.is_list_wanted {
            self.files.close(|_| true);
        } else if !self.is_paused && self.excess_bytes(keyspace) > 0 {
            self.encode_oldest(keyspace, log_time, &mut spill.appends);
        }
        spill.closes = self.files.take_closing();
        self.is_writing = spill != Spill::default();
        self.is_writing.then_some(spill)
    }

    fn encode_oldest(&mut self, keyspace: &Keyspace, now: UnixMs, appends: &mut Vec<Append>) {
        // Going somewhat below the limit saves a write per completion.
        let mut wanted = self.excess_bytes(keyspace) + self.limit_bytes / 8;
        let mut budget = SPILL_BYTES_MAX;
        for (db, entry) in keyspace.oldest_residents() {
            let item = Item {
                db,
                key: entry.key(),
                deadline: entry.deadline(),
                value: entry.resident().expect("the queue holds resident records"),
            };
            let (file, length) = self.files.file_for(item.deadline, now);
            let index = appends
                .iter()
                .position(|append| append.file == file)
                .unwrap_or_else(|| {
                    let offset = u32::try_from(length).expect("a file is closed at 4 GiB");
                    let bytes = Vec::new();
                    appends.push(Append { file, offset, bytes });
                    appends.len() - 1
                });
            let bytes = &mut appends[index].bytes;
            let offset = u32::try_from(length + bytes.len() as u64).expect("a file is closed at 4 GiB");
            item.encode(file, offset, now, bytes);
            if length + bytes.len() as u64 >= self.file_bytes_max {
                self.files.close(|id| id == file);
            }
            wanted = wanted.saturating_sub(item.value.len() as u64);
            budget = budget.saturating_sub((item.key.len() + item.value.len()) as u64 + RECORD_COST_BYTES);
            if wanted == 0 || budget == 0 {
                break;
            }
        }
    }

    /// Ends the running step. If it `is_written`, its unchanged records leave memory. Otherwise all files are closed.
    pub fn finish(&mut self, keyspace: &mut Keyspace, spill: &Spill, is_written: bool) {
        self.is_writing = false;
        self.files.closed(&spill.closes);
        if !is_written {
            self.files.close(|_| true);
            let closed = self.files.take_closing();
            return self.files.closed(&closed);
        }
        let items = Vec::from_iter(spill.appends.iter().flat_map(Append::items));
        keyspace.prefetch(items.iter().map(|(_, item)| (item.db, item.key)));
        for (reference, item) in items {
            let end = u64::from(reference.offset) + reference.item_bytes(item.key);
            self.files.appended(reference.file, end, item.deadline);
            keyspace.spill(item.db, item.key, item.value, reference);
        }
        self.backlog_bytes = self.backlog_bytes.min(keyspace.resident_bytes());
    }

    /// Finds unused and overdue files. Call it about once a second. It visits every file.
    pub fn sweep(&mut self, keyspace: &Keyspace, now: UnixMs) {
        // A file that is being written has no references yet.
        if !self.is_writing {
            self.files.close(|id| !keyspace.refers_to(id));
        }
        self.files.sweep(keyspace);
        self.stragglers.start_if_needed(&mut self.files, keyspace, now);
    }

    /// The next records that keep an overdue file. The caller reads them and calls [`Keyspace::unspill`].
    pub fn next_stragglers(&mut self, keyspace: &Keyspace) -> Vec<Load> {
        // Stragglers can be what keeps a disk full. During a pause they stay in memory, so their size is bounded.
        let is_full = self.moved_in_pause_bytes >= self.limit_bytes.max(MOVED_IN_PAUSE_BYTES_MIN);
        if is_full || self.is_behind(keyspace) {
            return Vec::new();
        }
        self.stragglers.step(keyspace)
    }

    /// Whether [`Spiller::next_stragglers`] has returned every record of a file since [`Files::hurry_repair`].
    pub fn has_tried_repair(&self, id: FileId) -> bool {
        self.files.is_repair_begun(id) && !self.stragglers.includes(id)
    }

    /// Records that the straggler at `reference` is back in memory.
    pub(crate) fn note_moved_record(&mut self, reference: Reference) {
        self.files.note_moved_record(reference.file);
        if self.is_paused {
            self.moved_in_pause_bytes += u64::from(reference.value_bytes);
        }
    }

    /// Keeps all files that have references now or later, until [`Spiller::end_snapshot`].
    pub fn begin_snapshot(&mut self, keyspace: &Keyspace) {
        self.files.begin_snapshot(keyspace);
    }

    /// The list for a snapshot whose last item is encoded. After `None`, ask again when the next spill has finished.
    pub fn snapshot_list(&mut self) -> Option<Vec<ListedFile>> {
        let list = self.files.list();
        self.is_list_wanted = list.is_none();
        list
    }

    /// Ends a snapshot. One that has only replaced a snapshot of the same lsn does not count as published.
    pub fn end_snapshot(&mut self, is_published: bool) {
        self.is_list_wanted = false;
        self.files.end_snapshot(is_published);
    }
}
