//! Performs the engine's file operations in order. An operation leaves the queue only after it has succeeded.

use crate::file::ResultFile;
use crate::output::Output;
use idem_protocol::Lsn;
use idem_protocol::results::{FileOp, ListedFile};
use idem_wal::WriteError;
use idem_wal::storage::durable::sync_directory;
use idem_wal::storage::{Dir, Storage};
use std::collections::{BTreeMap, VecDeque};

enum Queued {
    Write { first: u64, offset: u64, bytes: Vec<u8> },
    Seal(Lsn, Vec<ListedFile>),
}

/// Writes result files without an index. Dropping it removes the unsealed files.
pub struct Writer<S: Storage> {
    storage: S,
    queue: VecDeque<Queued>,
    /// The unsealed files, by first position.
    open: BTreeMap<u64, Output<S>>,
    /// An earlier process can have created `results/` without a sync.
    is_root_synced: bool,
}

impl<S: Storage> Writer<S> {
    /// A writer without open files.
    pub fn new(storage: S) -> Self {
        Writer {
            storage,
            queue: VecDeque::new(),
            open: BTreeMap::new(),
            is_root_synced: false,
        }
    }

    /// Queues `ops` and performs the queue. After `Retry`, the next call continues.
    pub fn apply(&mut self, ops: Vec<FileOp>) -> Result<(), WriteError> {
        ops.into_iter().for_each(|op| self.push(op));
        self.perform(|_, _| Ok(()))
    }

    pub(crate) fn push(&mut self, op: FileOp) {
        match op {
            FileOp::Write { first, offset, bytes } => {
                self.queue.push_back(Queued::Write { first, offset, bytes })
            }
            FileOp::Seal(mut files) => {
                files.sort_by_key(|file| file.first);
                let lsn = files.first().expect("a Seal has a file").id.seal;
                self.queue.push_back(Queued::Seal(lsn, files));
            }
            FileOp::Forget(forgotten) => {
                self.open.remove(&forgotten);
                self.queue.retain_mut(|queued| match queued {
                    Queued::Write { first, .. } => *first != forgotten,
                    Queued::Seal(_, files) => {
                        files.retain(|file| file.first != forgotten);
                        true
                    }
                });
            }
        }
    }

    pub(crate) fn is_stuck(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(crate) fn queued_bytes(&self) -> u64 {
        let bytes = |queued: &Queued| match queued {
            Queued::Write { bytes, .. } => bytes.len() as u64,
            Queued::Seal(..) => 0,
        };
        self.queue.iter().map(bytes).sum()
    }

    /// Passes the durable files of each Seal to `sealed`. They are still open, so their removal cannot make it fail.
    pub(crate) fn perform(
        &mut self,
        mut sealed: impl FnMut(Lsn, Vec<ResultFile<S>>) -> Result<(), WriteError>,
    ) -> Result<(), WriteError> {
        while let Some(queued) = self.queue.front() {
            match queued {
                Queued::Write { first, offset, bytes } => {
                    if *offset == 0 {
                        self.open.remove(first);
                        let name = format!("open-{first}.tmp");
                        self.open
                            .insert(*first, Output::create(&self.storage, Dir::Results, name)?);
                    }
                    let output = self.open.get_mut(first).filter(|output| output.bytes == *offset);
                    output.expect("a write continues its file").append(bytes)?;
                }
                Queued::Seal(lsn, files) => {
                    let mut named = Vec::new();
                    for file in files {
                        let output = self
                            .open
                            .get_mut(&file.first)
                            .filter(|output| output.bytes == file.bytes);
                        let output = output.expect("a Seal follows the writes of its files");
                        output.publish(file.id.name())?;
                        named.push(ResultFile::new(output.file.clone(), file));
                    }
                    if !files.is_empty() {
                        sync_directory(&self.storage, Dir::Results)?;
                        if !self.is_root_synced {
                            sync_directory(&self.storage, Dir::Root)?;
                            self.is_root_synced = true;
                        }
                    }
                    sealed(*lsn, named)?;
                    for file in files {
                        self.open.remove(&file.first);
                    }
                }
            }
            self.queue.pop_front();
        }
        // Few items are read again, and the table has the recent ones. In the page cache, they would displace the index.
        self.open.values_mut().for_each(Output::evict);
        Ok(())
    }
}
