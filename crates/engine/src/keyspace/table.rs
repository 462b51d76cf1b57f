//! Extendible hashing: a directory of partitions, indexed by the top bits of the hash.
//!
//! Each partition is a small open-addressing table. A full partition splits on its next bit, so an insertion moves at
//! most one partition. The directory doubles when the splitting partition is as deep as the directory. Doubling copies
//! four bytes per directory entry and no values.
//!
//! The partitions cover ascending intervals of the hash. A position in hash order therefore stays valid across splits.
//! SCAN and snapshots rely on this.
//!
//! # Limits
//!
//! If many hashes share a long prefix, the directory stops doubling and partitions grow instead. A keyed hash makes
//! this very unlikely. Empty partitions free their memory but are not merged. A large table that becomes empty resets
//! to one partition.

use std::mem::size_of;

use hashbrown::HashTable;

use super::memory::allocated_size;
use super::slot::Slot;

/// A partition splits at this size: 1024 buckets at hashbrown's load factor of 7/8.
pub(super) const PARTITION_ENTRIES_MAX: usize = 896;
/// The maximum length of a partition's hash prefix, in bits.
const DEPTH_MAX: u32 = 32;
/// The directory stops doubling at this many directory entries per partition.
const DIRECTORY_SPREAD_MAX: usize = 16;
/// Partitions per chunk. Adding a partition copies at most one chunk.
const CHUNK: usize = 256;

#[derive(Debug)]
struct Partition {
    /// Leading hash bits that all entries here have in common.
    depth: u32,
    table: HashTable<Slot>,
}

#[derive(Debug)]
pub(super) struct Table {
    /// 2^depth partition numbers.
    directory: Vec<u32>,
    depth: u32,
    chunks: Vec<Vec<Partition>>,
    partitions: usize,
    len: usize,
    /// Bytes allocated for the buckets of all partitions.
    slot_bytes: usize,
    /// Entries that growth has moved so far.
    #[cfg(test)]
    pub(super) moved: usize,
}

/// One partition's entries from a position on, in hash order.
#[derive(Debug)]
pub(super) struct Ordered<'a> {
    pub(super) entries: Vec<&'a Slot>,
    /// The size of the partition.
    pub(super) examined: usize,
    /// Where the next partition begins; `None` when this was the last.
    pub(super) next: Option<u64>,
}

impl Default for Table {
    fn default() -> Self {
        Self {
            directory: vec![0],
            depth: 0,
            chunks: vec![vec![Partition {
                depth: 0,
                table: HashTable::new(),
            }]],
            partitions: 1,
            len: 0,
            slot_bytes: 0,
            #[cfg(test)]
            moved: 0,
        }
    }
}

/// Rearranges a hash for hashbrown, which selects buckets by the low bits and tags them with the top 7.
///
/// Of the 32 usable bits, the highest select the partition, the lowest ten the bucket, and the next seven the tag.
/// Above 32,768 partitions these ranges overlap and the tags become weaker.
fn inner(hash: u64) -> u64 {
    let upper = hash >> 32;
    upper | (upper >> 10) << 57
}

/// The `depth` leading bits of a hash.
fn leading(hash: u64, depth: u32) -> u64 {
    hash.checked_shr(u64::BITS - depth).unwrap_or(0)
}

fn index(bits: u64) -> usize {
    usize::try_from(bits).expect("a directory index is smaller than the directory in memory")
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let partitions: usize = self
            .chunks
            .iter()
            .map(|chunk| allocated_size(chunk.capacity() * size_of::<Partition>()))
            .sum();
        self.slot_bytes + partitions + allocated_size(self.directory.capacity() * size_of::<u32>())
    }

    pub(super) fn find(&self, hash: u64, equal: impl FnMut(&Slot) -> bool) -> Option<&Slot> {
        self.partition(self.number(hash)).table.find(inner(hash), equal)
    }

    pub(super) fn find_mut(&mut self, hash: u64, equal: impl FnMut(&Slot) -> bool) -> Option<&mut Slot> {
        let number = self.number(hash);
        self.partition_mut(number).table.find_mut(inner(hash), equal)
    }

    /// Inserts a value that is not in the table yet.
    pub(super) fn insert(&mut self, value: Slot) {
        let hash = value.hash();
        let mut number = self.number(hash);
        // Split only once, even if all entries land in one half: the work per insertion must stay bounded.
        if self.partition(number).table.len() >= PARTITION_ENTRIES_MAX && self.can_split(number) {
            self.split(number, hash);
            number = self.number(hash);
        }
        self.resized(number, |table| {
            _ = table.insert_unique(inner(hash), value, |other| inner(other.hash()))
        });
        self.len += 1;
    }

    pub(super) fn remove(&mut self, hash: u64, equal: impl FnMut(&Slot) -> bool) -> Option<Slot> {
        let number = self.number(hash);
        let (value, _) = self
            .partition_mut(number)
            .table
            .find_entry(inner(hash), equal)
            .ok()?
            .remove();
        self.len -= 1;
        if self.len == 0 && self.partitions > DIRECTORY_SPREAD_MAX {
            *self = Self::default();
            return Some(value);
        }
        let table = &self.partition(number).table;
        // Shrinking at a quarter full amortizes the rehash over the preceding removals.
        if table.is_empty() || (table.len() < table.capacity() / 4 && table.capacity() > 16) {
            self.resized(number, |table| {
                let room = table.len() * 2;
                table.shrink_to(room, |other| inner(other.hash()));
            });
        }
        Some(value)
    }

    /// All entries, in no particular order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.chunks
            .iter()
            .flatten()
            .flat_map(|partition| partition.table.iter())
    }

    /// Entries with a hash of at least `from` in the partition that `from` falls into.
    pub(super) fn ordered(&self, from: u64) -> Ordered<'_> {
        self.ordered_where(from, |_| true)
    }

    /// Like [`Table::ordered`], but only sorts and returns the entries that are `wanted`.
    pub(super) fn ordered_where(&self, from: u64, wanted: impl Fn(&Slot) -> bool) -> Ordered<'_> {
        let partition = self.partition(self.number(from));
        let mut entries: Vec<&Slot> = partition
            .table
            .iter()
            .filter(|entry| entry.hash() >= from && wanted(entry))
            .collect();
        entries.sort_unstable_by_key(|entry| entry.hash());
        // The partition's last hash is its prefix followed by ones.
        let last = from | u64::MAX.checked_shr(partition.depth).unwrap_or(0);
        Ordered {
            entries,
            examined: partition.table.len(),
            next: last.checked_add(1),
        }
    }

    /// Visits entries in table order, until `visit` returns false or has seen every entry.
    ///
    /// `at` selects the first partition and the offset in it. Partition sizes differ by up to a factor of two, so the
    /// distribution is only roughly uniform.
    pub(super) fn sample<'t>(&'t self, at: u64, visit: &mut dyn FnMut(&'t Slot) -> bool) {
        let first = self.number(at);
        for step in 0..self.partitions {
            let table = &self.partition((first + step) % self.partitions).table;
            let skipped = match table.len() {
                0 => continue,
                // The skipped entries are visited after the rest of their partition.
                len if step == 0 => index(at % u64::try_from(len).expect("a partition is small")),
                _ => 0,
            };
            for entry in table.iter().skip(skipped).chain(table.iter().take(skipped)) {
                if !visit(entry) {
                    return;
                }
            }
        }
    }

    /// Frees one partition of a table that is being torn down. Returns false if none is left.
    pub(super) fn discard_partition(&mut self) -> bool {
        let Some(chunk) = self.chunks.last_mut() else {
            return false;
        };
        chunk.pop();
        if chunk.is_empty() {
            self.chunks.pop();
        }
        true
    }

    fn number(&self, hash: u64) -> usize {
        self.directory[index(leading(hash, self.depth))] as usize
    }

    fn partition(&self, number: usize) -> &Partition {
        &self.chunks[number / CHUNK][number % CHUNK]
    }

    fn partition_mut(&mut self, number: usize) -> &mut Partition {
        &mut self.chunks[number / CHUNK][number % CHUNK]
    }

    /// Modifies a partition and updates the memory accounting.
    fn resized(&mut self, number: usize, change: impl FnOnce(&mut HashTable<Slot>)) {
        let table = &mut self.partition_mut(number).table;
        let before = allocated_size(table.allocation_size());
        change(table);
        let after = allocated_size(table.allocation_size());
        #[cfg(test)]
        {
            let len = table.len();
            self.moved += if before == after { 0 } else { len };
        }
        self.slot_bytes = self.slot_bytes + after - before;
    }

    fn can_split(&self, number: usize) -> bool {
        let depth = self.partition(number).depth;
        let spread = self.directory.len() / self.partitions;
        depth < self.depth || (depth < DEPTH_MAX && spread < DIRECTORY_SPREAD_MAX)
    }

    /// Splits the partition that `hash` belongs to by its next bit.
    fn split(&mut self, number: usize, hash: u64) {
        let depth = self.partition(number).depth;
        if depth == self.depth {
            self.directory = self.directory.iter().flat_map(|number| [*number; 2]).collect();
            self.depth += 1;
        }
        let upper = |entry: &Slot| leading(entry.hash(), depth + 1) & 1 == 1;

        // Allocate both halves at their final size to avoid repeated rehashing.
        let old = std::mem::take(&mut self.partition_mut(number).table);
        let upper_len = old.iter().filter(|entry| upper(entry)).count();
        let mut halves = [
            HashTable::with_capacity(old.len() - upper_len),
            HashTable::with_capacity(upper_len),
        ];
        self.slot_bytes -= allocated_size(old.allocation_size());
        #[cfg(test)]
        {
            self.moved += old.len();
        }
        for entry in old {
            let half = &mut halves[usize::from(upper(&entry))];
            half.insert_unique(inner(entry.hash()), entry, |other| inner(other.hash()));
        }
        self.slot_bytes += halves
            .iter()
            .map(|half| allocated_size(half.allocation_size()))
            .sum::<usize>();

        let [lower, upper] = halves;
        *self.partition_mut(number) = Partition {
            depth: depth + 1,
            table: lower,
        };
        let added = self.add(Partition {
            depth: depth + 1,
            table: upper,
        });

        // The old partition's directory entries are adjacent. Their upper half now points to the new partition.
        let entries = 1_usize << (self.depth - depth);
        let first = index(leading(hash, depth)) * entries;
        self.directory[first + entries / 2..first + entries].fill(added);
    }

    fn add(&mut self, partition: Partition) -> u32 {
        let number = self.partitions;
        if number.is_multiple_of(CHUNK) {
            self.chunks.push(Vec::new());
        }
        self.chunks
            .last_mut()
            .expect("a table has at least one chunk")
            .push(partition);
        self.partitions += 1;
        u32::try_from(number).expect("2^32 partitions would take more than 200 GB")
    }

    #[cfg(test)]
    pub(super) fn partitions(&self) -> usize {
        self.partitions
    }

    /// Asserts that the partitions match the directory, the entry count and the memory accounting.
    #[cfg(test)]
    pub(super) fn check(&self) {
        assert_eq!(self.directory.len(), 1 << self.depth);
        let mut entries = 0;
        for (at, number) in self.directory.iter().enumerate() {
            let partition = self.partition(*number as usize);
            let span = 1 << (self.depth - partition.depth);
            for entry in partition.table.iter() {
                assert_eq!(
                    leading(entry.hash(), partition.depth),
                    u64::try_from(at / span).unwrap()
                );
            }
            entries += if at % span == 0 { partition.table.len() } else { 0 };
        }
        assert_eq!(entries, self.len);
        let slot_bytes: usize = self
            .chunks
            .iter()
            .flatten()
            .map(|p| allocated_size(p.table.allocation_size()))
            .sum();
        assert_eq!(slot_bytes, self.slot_bytes);
    }
}
