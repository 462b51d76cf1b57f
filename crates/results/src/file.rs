//! Reads one result file. Items and key blocks both hold the keys, so each replaces the other after damage.

use crate::fault::{Fault, narrow, read_up_to};
use idem_protocol::command::args::Glob;
use idem_protocol::cursor::Cursor;
use idem_protocol::results::{
    Answer, Budget, Counts, FileBuilder, FileOp, Item, KeyEntry, ListedFile, Place, Select, Stored, Value,
    decode_counts, decode_keys,
};
use idem_protocol::slot::slot;
use idem_protocol::wal::{RECORD_BYTES_MAX, RawRecord};
use idem_wal::storage::{Dir, Storage, StorageFile};
use std::cell::OnceCell;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

/// The memory of a key in an answer, apart from its bytes.
const KEY_OVERHEAD_BYTES: usize = 16;
/// An item begins with its length.
const ITEM_LENGTH_BYTES: u64 = 4;
/// Two neighbouring offsets of the directory: the start and the end of a block.
const BLOCK_RANGE_BYTES: usize = 16;
/// No block or item is longer.
const READ_BYTES_MAX: u64 = 2 * RECORD_BYTES_MAX;

/// Reads a file's counts block.
pub fn read_counts<S: Storage>(storage: &S, file: &ListedFile) -> Result<Counts, Fault> {
    let opened = ResultFile::open(storage, file)?;
    opened.counts(opened.locate(file.blocks)?)
}

/// Whether all keys of a file are readable.
pub fn has_keys<S: Storage>(storage: &S, file: &ListedFile) -> bool {
    ResultFile::open(storage, file).is_ok_and(|mut file| file.each_key(|_| ()).is_ok())
}

/// An open result file.
pub struct ResultFile<S: Storage> {
    file: Arc<S::File>,
    pub(crate) listed: ListedFile,
    /// The first damage that did not fail its call.
    pub(crate) damage: Option<Fault>,
    identity: OnceCell<Result<(), Fault>>,
    walked: Walked,
}

/// The totals of the blocks that were read in order from the start. They locate the items of the next block.
#[derive(Default)]
struct Walked {
    blocks: u64,
    items: u64,
    bytes: u64,
}

impl<S: Storage> ResultFile<S> {
    /// Opens the file without checking it.
    pub fn open(storage: &S, listed: &ListedFile) -> Result<Self, Fault> {
        match storage.open(Dir::Results, &listed.id.name()) {
            Ok(file) => Ok(Self::new(Arc::new(file), listed)),
            Err(error) => Err(Fault::File(listed.id, error.to_string()).caused_by(&error)),
        }
    }

    pub(crate) fn new(file: Arc<S::File>, listed: &ListedFile) -> Self {
        ResultFile {
            file,
            listed: *listed,
            damage: None,
            identity: OnceCell::new(),
            walked: Walked::default(),
        }
    }

    /// The selected items of a key block, or `None` if its keys are unreadable.
    pub fn read_block(
        &mut self,
        block: u64,
        select: &Select,
        faults: &mut Vec<Fault>,
    ) -> Option<Vec<Stored>> {
        let mut budget = Budget::UNLIMITED;
        let mut answer = Answer::default();
        self.read_blocks(block..block + 1, select, &mut budget, &mut answer, faults);
        answer.doubts.is_empty().then_some(answer.items)
    }

    pub(crate) fn read_blocks(
        &mut self,
        blocks: Range<u64>,
        select: &Select,
        budget: &mut Budget,
        answer: &mut Answer,
        faults: &mut Vec<Fault>,
    ) {
        let glob = match select {
            Select::Keys(_, Some(pattern)) => Some(Glob::new(pattern, false)),
            _ => None,
        };
        for block in blocks.start..blocks.end.min(self.listed.blocks) {
            let read = self.with_keys(block, &mut |file, mut keys| {
                keys.retain(|entry| match select {
                    Select::Keys(db, _) => {
                        entry.db == *db && glob.as_ref().is_none_or(|glob| glob.matches(entry.key))
                    }
                    Select::Slots(slots) => entry.db == 0 && slots.contains(slot(entry.key)),
                    Select::All => true,
                });
                if !matches!(select, Select::Keys(..)) {
                    return file.read_values(&keys, budget, &mut answer.items);
                }
                for entry in &keys {
                    answer.is_truncated = !spend(&mut budget.key_bytes, entry.key.len() + KEY_OVERHEAD_BYTES);
                    if answer.is_truncated {
                        break;
                    }
                    answer
                        .items
                        .push(file.stored(entry, Value::Skipped(entry.value_bytes)));
                }
                Ok(())
            });
            if let Err(fault) = read {
                self.damage.get_or_insert(fault);
                answer.doubts = vec![self.listed.id];
            }
            if answer.is_truncated {
                break;
            }
        }
        faults.extend(self.damage.take());
    }

    fn read_values(
        &mut self,
        keys: &[KeyEntry<'_>],
        budget: &mut Budget,
        items: &mut Vec<Stored>,
    ) -> Result<(), Fault> {
        let end = keys.last().map_or(0, end_of);
        // One read serves all items from the first one that fits the budget.
        let mut common_read = None;
        for entry in keys {
            let mut value = Value::Skipped(entry.value_bytes);
            if spend(&mut budget.value_bytes, entry.value_bytes as usize) {
                let at = entry.offset;
                let (start, bytes) =
                    common_read.get_or_insert_with(|| (at, self.read(at..end).unwrap_or_default()));
                let check = |bytes: &[u8]| match self.parse(at, bytes)? {
                    (found, item) if found == *entry => Ok(Value::Bytes(item.value.to_vec())),
                    _ => Err(self.fault(at, "the item differs from its key block")),
                };
                // One bad sector fails the common read, but must not lose the other items.
                let checked = check(bytes.get(narrow(at - *start)..).unwrap_or_default())
                    .or_else(|_| check(&self.read(at..end_of(entry))?));
                value = self.tolerate(checked)?.unwrap_or(Value::Lost);
            }
            items.push(self.stored(entry, value));
        }
        Ok(())
    }

    /// Reads the item that begins `range`. `is_expected` tells whether a key has the hash that led here.
    pub(crate) fn read_item(
        &mut self,
        range: Range<u64>,
        is_expected: impl Fn(u8, &[u8]) -> bool,
    ) -> Result<Stored, Fault> {
        let offset = range.start;
        let read = self.read(range).and_then(|mut bytes| {
            let (entry, item) = self.parse(offset, &bytes)?;
            if !is_expected(item.db, item.key) {
                return Err(self.fault(offset, "the item differs from the index"));
            }
            // The files of one Seal span the same positions.
            if Place::new(item.position, item.time, item.deadline).class != self.listed.id.class {
                self.identify()?;
            }
            let mut stored = self.stored(&entry, Value::Bytes(Vec::new()));
            // The value ends the item. A copy would double the memory of all running reads.
            let end = narrow(entry.item_bytes());
            let value_start = end - item.value.len();
            bytes.truncate(end);
            bytes.drain(..value_start);
            if let Value::Bytes(value) = &mut stored.value {
                *value = bytes;
            }
            Ok(stored)
        });
        match self.tolerate(read)? {
            Some(stored) => Ok(stored),
            None => self.find_lost_item(offset, is_expected),
        }
    }

    /// Searches the key blocks for the damaged item at `offset`, so that only its own key gets an error.
    fn find_lost_item(&self, offset: u64, is_expected: impl Fn(u8, &[u8]) -> bool) -> Result<Stored, Fault> {
        let mut blocks = 0..self.listed.blocks;
        while !blocks.is_empty() {
            let middle = blocks.start.midpoint(blocks.end);
            let mut bytes = Vec::new();
            let keys = self.key_block(middle, &mut bytes)?;
            match keys.binary_search_by_key(&offset, |entry| entry.offset) {
                Ok(at) if is_expected(keys[at].db, keys[at].key) => {
                    return Ok(self.stored(&keys[at], Value::Lost));
                }
                Err(0) => blocks.end = middle,
                _ => blocks.start = middle + 1,
            }
        }
        Err(self.fault(offset, "the key blocks differ from the index"))
    }

    /// Visits all keys, or fails.
    pub fn each_key(&mut self, mut visit: impl FnMut(&KeyEntry<'_>)) -> Result<(), Fault> {
        for block in 0..self.listed.blocks {
            self.with_keys(block, &mut |_, keys| {
                keys.iter().for_each(&mut visit);
                Ok(())
            })?;
        }
        if self.walked.items != self.listed.items {
            return Err(self.fault(0, "the number of keys differs from the listed one"));
        }
        Ok(())
    }

    /// Passes a block's keys to `visit`. They come from the items if the block is damaged.
    fn with_keys(&mut self, block: u64, visit: &mut Visit<'_, S>) -> Result<(), Fault> {
        let mut bytes = Vec::new();
        let items;
        let keys = match self.tolerate(self.key_block(block, &mut bytes))? {
            Some(keys) => keys,
            None => {
                items = self.items_of(block)?;
                let keys = items
                    .iter()
                    .map(|(offset, bytes)| self.parse(*offset, bytes).map(|(entry, _)| entry));
                keys.collect::<Result<_, Fault>>()?
            }
        };
        if self.walked.blocks == block {
            self.walked.blocks += 1;
            self.walked.items += keys.len() as u64;
            self.walked.bytes = keys.last().map_or(0, end_of);
        }
        visit(self, keys)
    }

    /// The offsets and bytes of a block's items.
    fn items_of(&mut self, block: u64) -> Result<Vec<(u64, Vec<u8>)>, Fault> {
        self.identify()?;
        if self.walked.blocks > block {
            self.walked = Walked::default();
        }
        for earlier in self.walked.blocks..block {
            self.with_keys(earlier, &mut |_, _| Ok(()))?;
        }
        let mut items = Vec::new();
        let mut end = self.walked.bytes;
        for _ in self.walked.items..self.listed.items {
            let start = end;
            let bytes = self.next_item(&mut end)?;
            items.push((start, bytes));
            if FileBuilder::is_block_full(items.len(), end - self.walked.bytes) {
                break;
            }
        }
        Ok(items)
    }

    fn next_item(&self, offset: &mut u64) -> Result<Vec<u8>, Fault> {
        let start = *offset;
        *offset += RawRecord::declared_len(&self.read(start..start + ITEM_LENGTH_BYTES)?).unwrap_or(0);
        self.read(start..*offset)
    }

    /// Proves that this is the listed file. Only the CRCs of blocks cover the name, so valid items can be another file's.
    pub(crate) fn identify(&self) -> Result<(), Fault> {
        let is_valid = |block| self.key_block(block, &mut Vec::new()).is_ok();
        let prove = || match (0..self.listed.blocks).any(is_valid) {
            true => Ok(()),
            false => self.encode_again(),
        };
        self.identity.get_or_init(prove).clone()
    }

    /// Checks that the items give the listed file.
    fn encode_again(&self) -> Result<(), Fault> {
        let mut builder = FileBuilder::default();
        let mut ops = Vec::new();
        let mut offset = 0;
        for _ in 0..self.listed.items {
            let start = offset;
            let bytes = self.next_item(&mut offset)?;
            let (_, item) = self.parse(start, &bytes)?;
            builder.push(&item, &mut Vec::new());
        }
        if builder.finish(self.listed.id, &mut ops) == self.listed {
            return Ok(());
        }
        // The items do not tell which buckets were hidden, but they locate the counts block.
        let Some(FileOp::Write { bytes, .. }) = ops.pop() else {
            unreachable!("a file ends with its directory")
        };
        let start = block_range(&bytes[bytes.len() - BLOCK_RANGE_BYTES..]).start;
        self.counts(start..self.listed.directory_offset(0)).map(drop)
    }

    pub(crate) fn check_length(&self) -> Result<(), Fault> {
        match self.file.len() {
            Ok(bytes) if bytes == self.listed.bytes => Ok(()),
            Ok(bytes) => Err(self.fault(
                bytes,
                format!("the file ends here, but must have {} bytes", self.listed.bytes),
            )),
            Err(error) => Err(self.fault(0, &error).caused_by(&error)),
        }
    }

    fn counts(&self, range: Range<u64>) -> Result<Counts, Fault> {
        decode_counts(self.listed.id, self.listed.blocks, &self.read(range.clone())?)
            .ok_or_else(|| self.fault(range.start, "the counts block is damaged"))
    }

    fn key_block<'a>(&self, block: u64, bytes: &'a mut Vec<u8>) -> Result<Vec<KeyEntry<'a>>, Fault> {
        let range = self.locate(block)?;
        *bytes = self.read(range.clone())?;
        decode_keys(self.listed.id, block, bytes)
            .ok_or_else(|| self.fault(range.start, "the key block is damaged"))
    }

    fn locate(&self, block: u64) -> Result<Range<u64>, Fault> {
        let at = self.listed.directory_offset(block);
        let range = block_range(&self.read(at..at + BLOCK_RANGE_BYTES as u64)?);
        if range.is_empty() || range.end > at {
            return Err(self.fault(at, "the directory is damaged or missing"));
        }
        Ok(range)
    }

    /// A range that no block or item can have gives no bytes. Their decoding then fails.
    fn read(&self, range: Range<u64>) -> Result<Vec<u8>, Fault> {
        let length = range.end.min(self.listed.bytes).saturating_sub(range.start);
        let length = if length > READ_BYTES_MAX { 0 } else { length };
        read_up_to(&*self.file, range.start, length)
            .map_err(|error| self.fault(range.start, &error).caused_by(&error))
    }

    fn parse<'a>(&self, offset: u64, bytes: &'a [u8]) -> Result<(KeyEntry<'a>, Item<'a>), Fault> {
        let item = Item::parse(bytes).map_err(|error| self.fault(offset, error))?;
        if !self.listed.spans(item.position) {
            return Err(self.fault(offset, "the item belongs to another file"));
        }
        Ok((KeyEntry::of(&item, offset), item))
    }

    fn stored(&self, entry: &KeyEntry<'_>, value: Value) -> Stored {
        let position = entry.position;
        let class = self.listed.id.class;
        Stored {
            db: entry.db,
            key: entry.key.into(),
            place: Place { position, class },
            deadline: entry.deadline,
            value: if entry.value_bytes == 0 {
                Value::Lost
            } else {
                value
            },
        }
    }

    /// Notes damage, and turns it into `None`. A transient fault stays an error, because it must not lose a value.
    fn tolerate<T>(&mut self, result: Result<T, Fault>) -> Result<Option<T>, Fault> {
        match result {
            Err(fault) if !fault.is_transient() => {
                self.damage.get_or_insert(fault);
                Ok(None)
            }
            other => other.map(Some),
        }
    }

    fn fault(&self, offset: u64, problem: impl Display) -> Fault {
        Fault::File(self.listed.id, format!("offset {offset}: {problem}"))
    }
}

type Visit<'a, S> = dyn FnMut(&mut ResultFile<S>, Vec<KeyEntry<'_>>) -> Result<(), Fault> + 'a;

fn block_range(directory: &[u8]) -> Range<u64> {
    let mut cursor = Cursor::new(directory);
    cursor.u64().unwrap_or(0)..cursor.u64().unwrap_or(0)
}

fn end_of(entry: &KeyEntry<'_>) -> u64 {
    entry.offset + entry.item_bytes()
}

/// Subtracts `bytes` from the budget if they fit.
pub(crate) fn spend(budget: &mut usize, bytes: usize) -> bool {
    let fits = bytes <= *budget;
    if fits {
        *budget -= bytes;
    }
    fits
}
