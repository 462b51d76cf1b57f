//! Lookups in an immutable view of the indexes.

use crate::fault::Fault;
use crate::file::{ResultFile, spend};
use crate::index::{Index, Params};
use crate::part::Part;
use idem_protocol::Lsn;
use idem_protocol::results::{Answer, Budget, Filters, ListedFile, Read, Stored, Value};
use idem_wal::storage::Storage;
use std::fmt;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

/// An index, and the files that it serves.
#[derive(Clone)]
pub(crate) struct ActiveIndex<S: Storage> {
    pub(crate) index: Arc<Index<S>>,
    /// One flag per named file, up to the last served one.
    served: Vec<bool>,
    pub(crate) live_keys: u64,
    /// The Seal of that last file. Other named files can lie beyond the log's end.
    pub(crate) newest: Lsn,
}

impl<S: Storage> ActiveIndex<S> {
    pub(crate) fn new(index: Arc<Index<S>>, is_served: impl FnMut(&ListedFile) -> bool) -> Self {
        let served = index.names.files.iter().map(is_served).collect();
        let mut active = ActiveIndex {
            index,
            served,
            live_keys: 0,
            newest: Lsn::default(),
        };
        active.live_keys = active.files().map(|file| file.items).sum();
        active.trim();
        active
    }

    fn trim(&mut self) {
        while self.served.pop_if(|is_served| !*is_served).is_some() {}
        let last = self.index.names.files[..self.served.len()].last();
        self.newest = last.map(|file| file.id.seal).unwrap_or_default();
    }

    pub(crate) fn number(&self) -> u64 {
        self.index.pages.number
    }

    /// The named file with this number, if the index serves it.
    pub(crate) fn file(&self, number: usize) -> Option<&ListedFile> {
        self.served.get(number)?.then(|| &self.index.names.files[number])
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &ListedFile> {
        (0..self.served.len()).filter_map(|number| self.file(number))
    }

    /// Stops serving the file with this first position. Returns false if the index did not serve it.
    pub(crate) fn release(&mut self, first: u64) -> bool {
        let Some(number) = self.index.names.find(first) else {
            return false;
        };
        let Some(file) = self.file(number) else {
            return false;
        };
        self.live_keys -= file.items;
        self.served[number] = false;
        self.trim();
        true
    }

    fn part(&self, hash: u64) -> &Part {
        &self.index.parts[self.index.part_of(hash)]
    }
}

/// The indexes at one moment. It keeps them open, so it stays valid after a merge has removed them.
#[derive(Clone)]
pub struct Reader<S: Storage> {
    pub(crate) storage: S,
    pub(crate) params: Params,
    pub(crate) indexed: Lsn,
    /// The order does not change an answer. Newer indexes come first, because their items spare the older ones a read.
    pub(crate) indexes: Vec<ActiveIndex<S>>,
}

impl<S: Storage> Reader<S> {
    /// Answers `read` from the disk, subtracts the answer from `budget`, and appends what has failed to `faults`.
    pub fn read(&self, read: &Read, budget: &mut Budget, faults: &mut Vec<Fault>) -> Answer {
        let mut answer = Answer {
            indexed: self.indexed,
            ..Answer::default()
        };
        match read {
            Read::Key { db, key } => {
                let hash = self.params.hash(*db, key);
                for active in &self.indexes {
                    if !is_superseded(active.newest, &answer.items) && active.part(hash).may_contain(hash) {
                        self.search(active, *db, key, hash, &mut answer, faults);
                    }
                }
                answer
                    .doubts
                    .retain(|file| !is_superseded(file.seal, &answer.items));
                if let Some(item) = answer.items.first_mut()
                    && let Value::Bytes(bytes) = &item.value
                {
                    let fits = spend(&mut budget.value_bytes, bytes.len());
                    if !fits {
                        item.value =
                            Value::Skipped(u32::try_from(bytes.len()).expect("a value fits one record"));
                    }
                }
            }
            Read::Blocks {
                file,
                range: (start, end),
                select,
            } => match ResultFile::open(&self.storage, file) {
                Ok(mut file) => file.read_blocks(*start..*end, select, budget, &mut answer, faults),
                Err(fault) => {
                    faults.push(fault);
                    answer.doubts.push(file.id);
                }
            },
        }
        answer
    }

    /// Replaces the answer's item if this index has a later one.
    fn search(
        &self,
        active: &ActiveIndex<S>,
        db: u8,
        key: &[u8],
        hash: u64,
        answer: &mut Answer,
        faults: &mut Vec<Fault>,
    ) {
        // The entries of a file follow each other. Its first match or doubt settles it.
        let mut open = None::<ResultFile<S>>;
        let mut settled = None;
        let scanned = active
            .part(hash)
            .scan(&active.index.pages, &(hash..=hash), &mut |entry| {
                let (number, offset) = active.index.names.locate(entry);
                let Some(listed) = active.file(number).filter(|_| settled != Some(number)) else {
                    return Continue(());
                };
                if is_superseded(listed.id.seal, &answer.items) {
                    return Break(());
                }
                let reused = open.take().filter(|file| file.listed.id == listed.id);
                let opened = reused.map_or_else(|| ResultFile::open(&self.storage, listed), Ok);
                let found = opened.and_then(|file| {
                    let file = open.insert(file);
                    let range = offset..offset + entry.item_bytes_max();
                    let item = file.read_item(range, |db, key| self.params.hash(db, key) == hash)?;
                    faults.extend(file.damage.take());
                    if item.db == db && *item.key == *key {
                        return Ok(Some(item));
                    }
                    // Another key proves a collision only in the right file.
                    file.identify().map(|()| None)
                });
                match found {
                    Ok(None) => return Continue(()),
                    Ok(Some(item)) if is_superseded(Lsn::new(item.place.position), &answer.items) => {}
                    Ok(Some(item)) => answer.items = vec![item],
                    Err(fault) => {
                        faults.push(fault);
                        answer.doubts.push(listed.id);
                    }
                }
                settled = Some(number);
                Continue(())
            });
        if let Err(fault) = scanned {
            faults.push(fault);
            answer.doubts.extend(active.files().map(|file| file.id));
        }
    }

    /// The memory of the filters, the fences and the lists of files.
    pub fn memory_bytes(&self) -> u64 {
        let bytes = |ActiveIndex { index, .. }: &ActiveIndex<S>| {
            index.parts.iter().map(Part::memory_bytes).sum::<u64>() + size_of_val(&*index.names.files) as u64
        };
        self.indexes.iter().map(bytes).sum()
    }

    /// The directory of the files.
    pub fn storage(&self) -> &S {
        &self.storage
    }

    /// The number of indexes. A miss asks one filter of each.
    pub fn index_files(&self) -> usize {
        self.indexes.len()
    }

    pub(crate) fn find(&self, number: u64) -> Option<&ActiveIndex<S>> {
        self.indexes.iter().find(|active| active.number() == number)
    }
}

/// Whether the item found so far is later than every item below `end`.
fn is_superseded(end: Lsn, found: &[Stored]) -> bool {
    found.iter().any(|item| item.place.position >= end.get())
}

impl<S: Storage> Filters for Reader<S> {
    fn indexed(&self) -> Lsn {
        self.indexed
    }

    fn may_contain(&self, db: u8, key: &[u8], after: Lsn) -> bool {
        if self.indexes.is_empty() || after >= self.indexed {
            return false;
        }
        let hash = self.params.hash(db, key);
        let may_contain =
            |active: &ActiveIndex<S>| active.newest > after && active.part(hash).may_contain(hash);
        self.indexes.iter().any(may_contain)
    }
}

impl<S: Storage> fmt::Debug for Reader<S> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} indexes up to {:?}", self.indexes.len(), self.indexed)
    }
}
