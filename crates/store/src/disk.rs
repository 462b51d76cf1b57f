//! The blocking steps that the server and the simulator share: the result files of a start, and the jobs of the state machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use idem_engine::Node;
use idem_protocol::UnixMs;
use idem_protocol::results::{FileOp, ListedFile};
use idem_results::{Fault, Inspection, Params, Reader, Results, inspect_again, read_counts};
use idem_wal::recovery::LogReport;
use idem_wal::results::{self, marks};
use idem_wal::storage::durable::list_lsns;
use idem_wal::storage::{Dir, Storage};
use idem_wal::{FatalError, WriteError};

use crate::messages::{IndexWork, Job, Report};
use crate::snapshots::Published;
use crate::space::FreeSpace;
use crate::store::Inventory;

/// The least disk space of a file.
const PAGE_BYTES: u64 = 4096;

/// Runs a job. The caller then takes a new reader from `results`.
pub fn perform<S: Storage>(results: &mut Results<S>, job: Job) -> Result<Report, FatalError> {
    for number in job.damaged_indexes {
        results.note_fault(number);
    }
    if job.begins_scrub {
        results.scrub();
    }
    results.may_merge = job.may_merge;
    let written = retryable(results.apply(job.ops))?;
    let index = if job.may_maintain {
        match retryable(results.maintain())? {
            Ok(true) => IndexWork::MayRemain,
            Ok(false) => IndexWork::Done,
            Err(error) => IndexWork::Failed(error),
        }
    } else {
        IndexWork::MayRemain
    };
    Ok(Report {
        filters: results.reader(),
        written,
        index,
        is_index_urgent: results.is_urgent(),
        queued_bytes: results.queued_bytes(),
        merge_bytes: results.merge_bytes(),
        faults: results.take_faults(),
    })
}

fn retryable<T>(result: Result<T, WriteError>) -> Result<Result<T, String>, FatalError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(WriteError::Retry(error)) => Ok(Err(error.to_string())),
        Err(WriteError::Fatal(error)) => Err(error),
    }
}

/// Measures the free space. A disk that does not answer counts as unlimited, because a failed write reports itself.
pub fn measure<S: Storage>(storage: &S) -> FreeSpace {
    let free = |dir| storage.available_bytes_in(dir).unwrap_or(u64::MAX);
    FreeSpace {
        log: free(Dir::Wal),
        files: free(Dir::Results).min(free(Dir::Index)).min(free(Dir::Snap)),
    }
}

/// The result files of a start whose verdict is complete. Nothing is written yet.
pub struct Checked<S: Storage> {
    storage: S,
    live: Vec<ListedFile>,
    inspection: Inspection<S>,
    found: Inventory,
}

/// Loads the filters of an accepted log, except those that `earlier` has retained across a truncation. Only reads.
///
/// # Errors
/// The live files whose keys the node does not know, with the reasons. The node must not serve.
pub fn check<S: Storage>(
    storage: &S,
    report: &LogReport,
    params: Params,
    earlier: Option<&Reader<S>>,
) -> Result<Checked<S>, Vec<(ListedFile, Fault)>> {
    let live = report.live_files();
    let mut inspection = inspect_again(storage, &live, params, earlier);
    if !inspection.unknown.is_empty() {
        return Err(inspection.unknown);
    }
    let found = Inventory {
        snapshot: report.snapshot.as_ref().map(|base| Published {
            start: base.header.start_lsn,
            bytes: base.bytes,
        }),
        highest_snapshot: list_lsns(storage, Dir::Snap).unwrap_or_default().pop(),
        end: report.end_lsn,
        dead: BTreeMap::new(),
        expired_until: report
            .control
            .as_ref()
            .map(|control| control.expired_until)
            .unwrap_or_default(),
        faults: std::mem::take(&mut inspection.faults),
    };
    Ok(Checked {
        storage: storage.clone(),
        live,
        inspection,
        found,
    })
}

impl<S: Storage> Checked<S> {
    /// The number of keys that [`Checked::open`] must read, because their files have no index.
    pub fn unindexed_keys(&self) -> u64 {
        self.inspection.unindexed.iter().map(|file| file.items).sum()
    }

    /// Whether the missing indexes surely fit. If not, the caller removes the files whose death is committed, before it opens the log.
    pub fn indexes_fit(&self) -> bool {
        // An index is smaller than its files.
        let files = self.inspection.unindexed.iter();
        measure(&self.storage).files >= files.map(|file| file.bytes + PAGE_BYTES).sum()
    }

    /// Removes the files that are dead at `time`, unless the indexes fit by now. A record with that time must be synced and committed.
    pub fn make_room(&mut self, time: UnixMs) {
        if !self.indexes_fit() {
            let is_live = |file: &ListedFile| !file.last_deadline.has_expired(time);
            self.live.retain(is_live);
            self.inspection.unindexed.retain(is_live);
            let mut dead = results::list(&self.storage).unwrap_or_default();
            for file in &self.live {
                dead.remove(&file.id);
            }
            // The replay writes the files after the snapshot again.
            for id in dead {
                let _ = results::remove(&self.storage, id);
            }
        }
    }

    /// Indexes the files that lack an index. The log must be open, and `node` must have loaded the snapshot.
    pub fn open(self, node: &mut Node) -> Result<Replay<S>, WriteError> {
        let Checked {
            storage,
            live,
            inspection,
            mut found,
        } = self;
        let results = Results::open(inspection)?;
        for file in live {
            match read_counts(&storage, &file) {
                Ok(counts) => node.catalog_mut().set_counts(file.id, &counts),
                // Only a repair reads the counts again.
                Err(Fault::Transient(error)) => found.faults.push(Fault::File(file.id, error)),
                Err(fault) => found.faults.push(fault),
            }
        }
        match marks::list(&storage) {
            Ok(marked) => {
                let fault = |id| Fault::File(id, "it was found damaged before this start".to_owned());
                found.faults.extend(marked.into_iter().map(fault));
            }
            Err(error) => found.faults.push(Fault::Transient(format!("results/: {error}"))),
        }
        Ok(Replay {
            storage,
            results,
            found,
        })
    }
}

/// The changes of `results/` that some replayed records have caused.
pub struct Writes {
    dead: Vec<ListedFile>,
    ops: Vec<FileOp>,
}

impl Writes {
    /// Takes the changes since the last call.
    pub fn take(node: &mut Node) -> Writes {
        let catalog = node.catalog_mut();
        Writes {
            dead: catalog.take_dead(),
            ops: catalog.take_ops(),
        }
    }
}

/// Releases the items in `index` from the table, down to `limit_bytes` (0 = no limit).
pub fn release<S: Storage>(node: &mut Node, index: Arc<Reader<S>>, limit_bytes: u64) {
    node.catalog_mut().set_filters(index);
    if limit_bytes > 0 {
        while node.release(limit_bytes, usize::MAX) {}
    }
}

/// Writes the files of the log after the snapshot again.
pub struct Replay<S: Storage> {
    storage: S,
    results: Results<S>,
    found: Inventory,
}

impl<S: Storage> Replay<S> {
    /// Writes what the replayed records have caused, and releases the items above `limit_bytes` (0 = no limit).
    ///
    /// After a failed write, the items stay in memory. The state machine retries it and reports it.
    pub fn flush(&mut self, node: &mut Node, limit_bytes: u64) -> Result<(), FatalError> {
        let index = self.write(Writes::take(node))?;
        release(node, index, limit_bytes);
        Ok(())
    }

    /// The half of [`Replay::flush`] that waits for the disk. The caller passes the returned index to [`release`].
    pub fn write(&mut self, writes: Writes) -> Result<Arc<Reader<S>>, FatalError> {
        let start = self.found.snapshot.unwrap_or_default().start;
        // A long log can hold more than the disk. Any start from this snapshot writes these files again.
        for file in writes.dead.iter().filter(|file| file.id.seal >= start) {
            let _ = self.storage.remove(Dir::Results, &file.id.name());
        }
        let _ = retryable(self.results.apply(writes.ops))?;
        Ok(self.results.reader())
    }

    /// Ends the replay. The caller then opens the node.
    pub fn finish(
        mut self,
        node: &mut Node,
        limit_bytes: u64,
    ) -> Result<(Results<S>, Inventory), FatalError> {
        self.flush(node, limit_bytes)?;
        let on_disk = results::list(&self.storage).unwrap_or_default().into_iter();
        let dead = on_disk.filter(|id| node.catalog().file(*id).is_none());
        // The lost end of a log can arrive again, and a later removal would then hit a live file.
        let (beyond, dead): (Vec<_>, Vec<_>) = dead.partition(|id| id.seal >= self.found.end);
        for id in beyond {
            let _ = results::remove(&self.storage, id);
        }
        self.found.dead = dead
            .into_iter()
            .map(|id| (id, results::file_bytes(&self.storage, id).unwrap_or(0)))
            .collect();
        Ok((self.results, self.found))
    }
}
