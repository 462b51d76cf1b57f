//! The owner of the unsealed files and of the indexes.

use crate::fault::Fault;
use crate::file::ResultFile;
use crate::inspect::Inspection;
use crate::output::{is_temporary, retry};
use crate::pages::index_number;
use crate::policy::INDEXES_MAX;
use crate::reader::{ActiveIndex, Reader};
use crate::upkeep::{Batch, Upkeep, Urgency};
use crate::writer::Writer;
use idem_protocol::results::FileOp;
use idem_wal::WriteError;
use idem_wal::storage::{Dir, Storage};
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;

/// With more indexes, a Seal may soon have to wait for a merge.
const CROWDED_INDEXES: usize = INDEXES_MAX * 3 / 4;

/// Writes and indexes result files. After a truncation or a copy, the owner must drop it and then open another one.
pub struct Results<S: Storage> {
    writer: Writer<S>,
    /// False keeps [`Results::maintain`] from merging, because the disk lacks the space.
    pub may_merge: bool,
    pub(crate) upkeep: Upkeep<S>,
}

impl<S: Storage> Results<S> {
    /// Removes temporary files and unused indexes, and indexes the other live files. An unknown file is a fatal error.
    pub fn open(inspection: Inspection<S>) -> Result<Results<S>, WriteError> {
        if let Some((file, _)) = inspection.unknown.first() {
            return Err(Fault::File(file.id, "the keys are unreadable".into()).into());
        }
        let storage = inspection.reader.storage.clone();
        // A loaded index keeps its number, even if an operator has removed its file since.
        let loaded = inspection.reader.indexes.iter().map(ActiveIndex::number);
        let mut last_number = loaded.max().unwrap_or(0);
        for dir in [Dir::Results, Dir::Index] {
            for name in storage.list(dir).map_err(|error| retry(dir, "", &error))? {
                let number = index_number(&name).filter(|_| dir == Dir::Index);
                last_number = last_number.max(number.unwrap_or(0));
                let is_unused = number.is_some_and(|number| inspection.reader.find(number).is_none());
                if is_temporary(&name) || is_unused {
                    // A leftover only wastes space, so it must not prevent the start.
                    let _ = storage.remove(dir, &name);
                }
            }
        }
        let mut upkeep = Upkeep {
            view: Arc::new(inspection.reader),
            last_number,
            merges: Vec::new(),
            damaged: BTreeMap::new(),
            unchecked: BTreeMap::new(),
            faults: Vec::new(),
        };
        let mut files = Vec::from_iter(inspection.unindexed);
        let mut batch = Batch::default();
        files.sort_by_key(|file| file.first);
        for file in &files {
            upkeep.collect(&mut batch, ResultFile::open(&storage, file)?)?;
            if batch.is_full(&upkeep.view.params) {
                upkeep.add(take(&mut batch))?;
            }
        }
        upkeep.add(batch)?;
        upkeep.merge_down_to(INDEXES_MAX)?;
        let writer = Writer::new(storage);
        Ok(Results {
            writer,
            upkeep,
            may_merge: true,
        })
    }

    /// Queues `ops` and performs the queue. After `Retry`, the next call continues.
    ///
    /// [`FileOp::Forget`] overtakes the queue and cancels its file's operations, so that a full disk frees itself.
    pub fn apply(&mut self, ops: Vec<FileOp>) -> Result<(), WriteError> {
        let upkeep = &mut self.upkeep;
        for op in ops {
            if let FileOp::Forget(first) = op {
                let was_served = upkeep.release(first);
                if was_served {
                    upkeep.remove_unused();
                }
            }
            self.writer.push(op);
        }
        let performed = self.writer.perform(|seal, files| {
            let mut batch = Batch::default();
            for file in files {
                upkeep.collect(&mut batch, file)?;
            }
            upkeep.add(batch)?;
            Arc::make_mut(&mut upkeep.view).indexed = seal.max(upkeep.view.indexed);
            Ok(())
        });
        // The queue needs the space of partial merges.
        if performed.is_err() {
            upkeep.merges.clear();
        }
        performed
    }

    /// The bytes that wait for a retry. A waiting Seal has no bytes.
    pub fn queued_bytes(&self) -> u64 {
        self.writer.queued_bytes()
    }

    /// The disk space that the running merges and the next one still need.
    pub fn merge_bytes(&self) -> u64 {
        self.upkeep.merge_bytes()
    }

    /// Scrubs one part, and rebuilds or merges one. Returns false if it has found no work. Writes nothing while the queue is stuck.
    pub fn maintain(&mut self) -> Result<bool, WriteError> {
        let upkeep = &mut self.upkeep;
        let has_scrubbed = upkeep.scrub_step();
        if self.writer.is_stuck() {
            return Ok(has_scrubbed);
        }
        // A rebuild comes before a merge, because keys get errors until it ends. But it adds indexes, and must leave room
        // for those of Seals.
        let merges_first = self.may_merge && upkeep.view.index_files() > CROWDED_INDEXES;
        let mut has_written = false;
        if merges_first {
            has_written = upkeep.merge_step(Urgency::Background)?;
        }
        if !has_written {
            has_written = upkeep.rebuild_step()?;
        }
        if !has_written && self.may_merge {
            has_written = upkeep.merge_step(Urgency::Background)?;
        }
        Ok(has_written || has_scrubbed)
    }

    /// Whether clients depend on [`Results::maintain`]: for a rebuild, or for a merge that makes room for the next Seals.
    pub fn is_urgent(&self) -> bool {
        let upkeep = &self.upkeep;
        let is_rebuilding = upkeep.damaged.values().any(|untried| !untried.is_empty());
        is_rebuilding || (upkeep.view.index_files() > CROWDED_INDEXES && upkeep.merge_bytes() > 0)
    }

    /// Makes [`Results::maintain`] rebuild an index. The old index keeps serving the files whose keys are unreadable.
    /// The next call or scrub tries those files again.
    pub fn note_fault(&mut self, index: u64) {
        self.upkeep.note_fault(index);
    }

    /// Makes [`Results::maintain`] check all indexes on disk and in memory, and rebuild the damaged ones. A running scrub continues.
    pub fn scrub(&mut self) {
        if self.upkeep.unchecked.values().all(|parts| parts.is_empty()) {
            let indexes = self.upkeep.view.indexes.iter();
            self.upkeep.unchecked = indexes
                .map(|active| (active.number(), 0..active.index.parts.len()))
                .collect();
        }
    }

    /// The faults since the last call. The rebuilds of their indexes are already scheduled.
    pub fn take_faults(&mut self) -> Vec<Fault> {
        take(&mut self.upkeep.faults)
    }

    /// The present view. [`Results::apply`] and [`Results::maintain`] can replace it, even if they fail.
    /// An old view holds the memory and the disk space of removed indexes.
    pub fn reader(&self) -> Arc<Reader<S>> {
        self.upkeep.view.clone()
    }
}
