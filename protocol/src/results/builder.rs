//! Encodes one result file as a stream of writes.

use super::file::{Checksum, ListedFile};
use super::item::{Bucket, Item};
use super::keys::{Counts, KeyEntry, block_crc};
use super::requests::FileOp;
use crate::place::FileId;
use std::fmt;
use std::ops::Range;

/// A key block ends with this many keys, or once its items have this length. Both are part of the format.
const BLOCK_KEYS: usize = 128;
const BLOCK_ITEM_BYTES: u64 = 256 << 10;
/// The builder emits a write once it has this many bytes.
const WRITE_BYTES: usize = 256 << 10;

/// The same limit for key blocks. A block of 128 keys exceeds it, so it needs no copy.
const KEY_WRITE_BYTES: usize = 3 << 10;

/// A file before its Seal. It keeps the keys in memory, and passes the items on.
#[derive(Default)]
pub struct FileBuilder {
    /// `bytes` is the length of the emitted writes.
    file: ListedFile,
    checksum: Box<Checksum>,
    pending: Vec<u8>,
    blocks: Vec<Vec<u8>>,
    key_bytes: u64,
    /// The keys of the last block, and the length of their items. Both are zero after a full block.
    filled: (usize, u64),
    /// By bucket.
    counts: Vec<u32>,
    /// The newest items, which `counts` lacks. Their cache misses overlap if they are counted together.
    uncounted: Vec<Bucket>,
}

impl FileBuilder {
    /// The file so far. It has no name, checksum or blocks yet, and `bytes` counts only the emitted writes.
    pub fn file(&self) -> &ListedFile {
        &self.file
    }

    /// The bytes that the builder has not emitted yet.
    pub fn buffered_bytes(&self) -> u64 {
        self.pending.len() as u64 + self.key_bytes
    }

    /// The present counts.
    pub fn counts(&mut self) -> Counts {
        self.count();
        // Most runs of a small file are empty.
        let runs = (0..)
            .step_by(64)
            .zip(self.counts.chunks(64))
            .filter(|(_, run)| **run != [0; 64]);
        let counts = runs
            .flat_map(|(first, run)| (first..).zip(run))
            .filter(|(_, count)| **count > 0);
        counts
            .filter_map(|(number, count)| Some((Bucket::new(number)?, *count)))
            .collect()
    }

    /// Stops counting the items so far in these buckets.
    pub fn hide(&mut self, buckets: Range<usize>) {
        self.count();
        self.counts.get_mut(buckets).unwrap_or_default().fill(0);
    }

    fn count(&mut self) {
        for bucket in self.uncounted.drain(..) {
            self.counts[usize::from(bucket.get())] += 1;
        }
    }

    /// Appends an item, and returns its bucket. Positions must rise.
    pub fn push(&mut self, item: &Item<'_>, ops: &mut Vec<FileOp>) -> Bucket {
        let entry = KeyEntry::of(item, self.end());
        if self.file.items == 0 {
            (self.file.first, self.counts) = (item.position, vec![0; Bucket::COUNT]);
        }
        self.file.items += 1;
        self.file.last_deadline = self.file.last_deadline.max(item.deadline);
        self.push_key(&entry);
        item.encode(&mut self.pending);
        self.emit_above(WRITE_BYTES, ops);
        let bucket = Bucket::of(item.db, item.key);
        self.uncounted.push(bucket);
        bucket
    }

    /// Whether a key block ends after this many keys, whose items have this length.
    pub fn is_block_full(keys: usize, item_bytes: u64) -> bool {
        keys == BLOCK_KEYS || item_bytes >= BLOCK_ITEM_BYTES
    }

    fn push_key(&mut self, entry: &KeyEntry<'_>) {
        if self.filled.0 == 0 {
            // The blocks of a file have similar lengths.
            let length = self.blocks.last().map_or(0, Vec::len);
            self.blocks.push(Vec::with_capacity(length + length / 16 + 4));
        }
        let block = self.blocks.last_mut().expect("a block is open");
        let before = block.len();
        entry.put(block);
        self.key_bytes += (block.len() - before) as u64;
        self.filled = (self.filled.0 + 1, self.filled.1 + entry.item_bytes());
        if Self::is_block_full(self.filled.0, self.filled.1) {
            self.filled = (0, 0);
            self.count();
        }
    }

    /// Emits the rest of the file. The caller then emits [`FileOp::Seal`].
    pub fn finish(mut self, id: FileId, ops: &mut Vec<FileOp>) -> ListedFile {
        (self.file.id, self.file.blocks) = (id, self.blocks.len() as u64);
        let (mut counts, mut directory) = (Vec::new(), Vec::new());
        for (bucket, count) in self.counts() {
            counts.extend(bucket.get().to_le_bytes());
            counts.extend(count.to_le_bytes());
        }
        for (number, mut block) in (0..).zip(std::mem::take(&mut self.blocks).into_iter().chain([counts])) {
            directory.extend(self.end().to_le_bytes());
            block.extend(block_crc(id, number, &block));
            // Copying all keys into new memory would pause the clients.
            if self.pending.is_empty() {
                self.pending = block;
            } else {
                self.pending.extend(block);
            }
            self.emit_above(KEY_WRITE_BYTES, ops);
        }
        directory.extend(self.end().to_le_bytes());
        self.pending.extend(directory);
        self.emit_above(0, ops);
        ListedFile {
            checksum: self.checksum.digest(),
            ..self.file
        }
    }

    fn end(&self) -> u64 {
        self.file.bytes + self.pending.len() as u64
    }

    fn emit_above(&mut self, limit: usize, ops: &mut Vec<FileOp>) {
        if self.pending.len() > limit {
            let bytes = std::mem::replace(&mut self.pending, Vec::with_capacity(limit + limit / 8));
            let (first, offset) = (self.file.first, self.file.bytes);
            self.checksum.update(&bytes);
            self.file.bytes += bytes.len() as u64;
            ops.push(FileOp::Write { first, offset, bytes });
        }
    }
}

impl fmt::Debug for FileBuilder {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.file.fmt(out)
    }
}
