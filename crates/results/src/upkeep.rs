//! Changes the set of indexes. A Seal, a merge and a rebuild each publish a new index, which then serves its files.

use crate::fault::Fault;
use crate::file::ResultFile;
use crate::index::{Index, IndexWriter, Names, Params};
use crate::merge::Merge;
use crate::pages::index_name;
use crate::part::Entry;
use crate::policy::{GROWTH, INDEXES_MAX, Size, choose};
use crate::reader::{ActiveIndex, Reader};
use idem_wal::WriteError;
use idem_wal::storage::durable::sync_directory;
use idem_wal::storage::{Dir, Storage};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The files that one step of a rebuild opens.
const BATCH_FILES: usize = 1024;
/// An entry, and its share of the filter, the fences and the trailers.
const DISK_BYTES_PER_KEY: u64 = 19;
/// An urgent merge tries this many sizes, each [`GROWTH`] times the one before. The last exceeds any real index.
const URGENT_SIZES: u32 = 20;

/// Why a merge runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    Background,
    /// A Seal or a start waits, so the merge is as small as possible.
    Urgent,
}

/// The source of a new index's entries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// Files that were just read, and are thus all live.
    Files,
    /// Other indexes. A file that has died during the merge must not be served again.
    Merge,
}

/// The keys of some files, for a new index.
#[derive(Default)]
pub(crate) struct Batch {
    names: Names,
    entries: Vec<Entry>,
}

impl Batch {
    pub(crate) fn is_full(&self, params: &Params) -> bool {
        self.entries.len() >= params.part_keys
    }
}

pub(crate) struct Upkeep<S: Storage> {
    pub(crate) view: Arc<Reader<S>>,
    pub(crate) last_number: u64,
    /// Only the last merge runs. It has interrupted the larger one before it.
    pub(crate) merges: Vec<Merge<S>>,
    /// The damaged indexes, with the named files that their rebuild has not tried yet.
    pub(crate) damaged: BTreeMap<u64, Range<usize>>,
    /// The parts of each index that the scrub has not checked yet.
    pub(crate) unchecked: BTreeMap<u64, Range<usize>>,
    pub(crate) faults: Vec<Fault>,
}

impl<S: Storage> Upkeep<S> {
    /// Adds all keys of `file` or none. Files must come by first position.
    pub(crate) fn collect(&mut self, batch: &mut Batch, mut file: ResultFile<S>) -> Result<(), Fault> {
        let params = &self.view.params;
        let before = batch.entries.len();
        let read = file.each_key(|key| {
            let hash = params.hash(key.db, key.key);
            let address = batch.names.end + key.offset;
            batch.entries.push(Entry::new(hash, address, key.item_bytes()));
        });
        if let Err(fault) = read {
            batch.entries.truncate(before);
            return Err(fault);
        }
        batch.names.push(&file.listed);
        self.faults.extend(file.damage);
        Ok(())
    }

    /// Publishes an index of the batch.
    pub(crate) fn add(&mut self, mut batch: Batch) -> Result<(), WriteError> {
        if batch.entries.is_empty() {
            return Ok(());
        }
        self.merge_down_to(INDEXES_MAX - 1)?;
        self.last_number += 1;
        let mut draft = IndexWriter::create(
            &self.view.storage,
            self.last_number,
            &self.view.params,
            batch.names,
        )?;
        batch.entries.sort_unstable();
        let mut rest = &*batch.entries;
        for _ in 0..draft.part_count {
            rest = draft.write_part(rest)?;
        }
        self.install(draft.publish()?, Source::Files)
    }

    /// Moves the files of `index` from their present indexes to it.
    fn install(&mut self, index: Index<S>, source: Source) -> Result<(), WriteError> {
        assert!(
            self.view.find(index.pages.number).is_none(),
            "a new index does not overwrite one that serves"
        );
        let mut is_replacement = false;
        let active = ActiveIndex::new(Arc::new(index), |file| {
            let was_served = self.release(file.first);
            is_replacement |= was_served;
            was_served || source == Source::Files
        });
        let view = Arc::make_mut(&mut self.view);
        view.indexes.push(active);
        view.indexes.sort_by_key(|active| Reverse(active.newest));
        // A power loss must not take both indexes. They can be the only record of a damaged file's keys.
        if is_replacement {
            sync_directory(&view.storage, Dir::Index)?;
        }
        self.remove_unused();
        Ok(())
    }

    /// Stops serving a file. Returns false if no index served it.
    pub(crate) fn release(&mut self, first: u64) -> bool {
        for active in &mut Arc::make_mut(&mut self.view).indexes {
            if active.release(first) {
                return true;
            }
        }
        false
    }

    pub(crate) fn remove_unused(&mut self) {
        let view = Arc::make_mut(&mut self.view);
        for unused in view.indexes.extract_if(.., |active| active.live_keys == 0) {
            // If the removal fails, the next start repeats it.
            let _ = view.storage.remove(Dir::Index, &index_name(unused.number()));
            self.damaged.remove(&unused.number());
            self.unchecked.remove(&unused.number());
        }
        self.merges.retain(|merge| {
            merge
                .inputs
                .iter()
                .any(|input| view.find(input.number()).is_some())
        });
    }

    /// The inputs of the merge that should start now.
    fn next_merge(&self, urgency: Urgency) -> Option<Vec<Size>> {
        let mut idle = Vec::new();
        let mut total = 0;
        for active in &self.view.indexes {
            let live = active.live_keys;
            let number = active.number();
            let dead = active.index.names.keys - live;
            total += live;
            if !self.damaged.contains_key(&number) && !self.merges.iter().any(|merge| merge.has_input(number))
            {
                idle.push(Size { live, dead, number });
            }
        }
        idle.sort_unstable();
        // Only a much smaller merge may interrupt the running one.
        let limit = self
            .merges
            .last()
            .map_or(u64::MAX, |merge| merge.draft.names.keys / GROWTH);
        let part_keys = self.view.params.part_keys as u64;
        let within = |keys: u64| choose(&idle, total, part_keys, keys.min(limit));
        let chosen = if urgency == Urgency::Urgent {
            let pair = (self.merges.is_empty() && idle.len() > 1).then_some(0..2);
            (0..URGENT_SIZES)
                .find_map(|power| within(part_keys.saturating_mul(GROWTH.pow(power))))
                .or(pair)
        } else {
            within(limit)
        };
        Some(idle[chosen?].to_vec())
    }

    pub(crate) fn merge_bytes(&self) -> u64 {
        let next = self
            .next_merge(Urgency::Background)
            .into_iter()
            .flatten()
            .map(|size| size.live);
        let running = self
            .merges
            .iter()
            .map(|merge| merge.draft.names.keys - merge.draft.written_keys);
        next.chain(running).sum::<u64>() * DISK_BYTES_PER_KEY
    }

    pub(crate) fn merge_down_to(&mut self, count: usize) -> Result<(), WriteError> {
        while self.view.indexes.len() > count {
            let has_merged = self.merge_step(Urgency::Urgent)?;
            if !has_merged {
                break;
            }
        }
        Ok(())
    }

    /// Returns false if no merge is due.
    pub(crate) fn merge_step(&mut self, urgency: Urgency) -> Result<bool, WriteError> {
        if let Some(sizes) = self.next_merge(urgency) {
            let inputs = sizes
                .iter()
                .filter_map(|size| self.view.find(size.number).cloned());
            self.last_number += 1;
            self.merges
                .push(Merge::start(&self.view, self.last_number, inputs.collect())?);
        }
        let Some(mut merge) = self.merges.pop() else {
            return Ok(false);
        };
        match merge.read() {
            Err(fault) if fault.is_transient() => return Err(fault.into()),
            Err(fault) => self.report(fault),
            Ok(()) => {
                let is_complete = merge.write()?;
                if is_complete {
                    self.install(merge.draft.publish()?, Source::Merge)?;
                } else {
                    self.merges.push(merge);
                }
            }
        }
        Ok(true)
    }

    pub(crate) fn report(&mut self, fault: Fault) {
        if let Fault::Index(number, _) = fault {
            self.note_fault(number);
        }
        if self.faults.last() != Some(&fault) {
            self.faults.push(fault);
        }
    }

    pub(crate) fn note_fault(&mut self, number: u64) {
        if let Some(active) = self.view.find(number)
            && self.damaged.get(&number).is_none_or(Range::is_empty)
        {
            self.damaged.insert(number, 0..active.index.names.files.len());
            self.merges.retain(|merge| !merge.has_input(number));
        }
    }

    /// Moves some files of a damaged index to a new one. Unreadable files stay. Returns false if all were tried.
    pub(crate) fn rebuild_step(&mut self) -> Result<bool, WriteError> {
        let Some((&number, untried)) = self.damaged.iter().find(|(_, untried)| !untried.is_empty()) else {
            return Ok(false);
        };
        let mut untried = untried.clone();
        let mut batch = Batch::default();
        let view = self.view.clone();
        let active = view.find(number).expect("a removed index is not rebuilt");
        for listed in untried
            .by_ref()
            .filter_map(|file| active.file(file))
            .take(BATCH_FILES)
        {
            match ResultFile::open(&view.storage, listed).and_then(|file| self.collect(&mut batch, file)) {
                Ok(()) if batch.is_full(&view.params) => break,
                Ok(()) => {}
                Err(fault) => self.report(fault),
            }
        }
        self.add(batch)?;
        self.damaged.entry(number).and_modify(|left| *left = untried);
        Ok(true)
    }

    /// Checks one part. Returns false if the scrub is complete.
    pub(crate) fn scrub_step(&mut self) -> bool {
        let next = self
            .unchecked
            .iter_mut()
            .find_map(|(number, parts)| Some((*number, parts.next()?)));
        let Some((number, part)) = next else { return false };
        let active = self.view.find(number).expect("a removed index is not scrubbed");
        if let Err(fault) = active.index.scrub(&self.view.storage, part) {
            self.report(fault);
        }
        true
    }
}
