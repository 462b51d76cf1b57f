//! The completed IDEM records of one database: a queue of the resident ones, and the files of the spilled ones.
//!
//! The queue is a doubly linked list through the cells. A separate queue would need compaction, because records can leave
//! it in any order. A spilled cell names its file by a 32-bit number, which saves four bytes per key.

use hashbrown::HashTable;
use idem_protocol::results::{FileId, Reference};

use super::header::{FLAG_SPILLED, FLAGS_AT, HEADER_BYTES, KEY_BYTES_AT, VALUE_BYTES_AT, put_u32, read_u32};
use crate::keyspace::arena::{Arena, Handle};
use crate::keyspace::slab::Slab;

/// The bytes that a completed record has at the end of its cell.
pub(super) const SUFFIX_BYTES: usize = 8;

/// The offsets of the two words of the suffix.
const OLDER: usize = 0;
const NEWER: usize = 4;
const FILE: usize = 0;
const OFFSET: usize = 4;

/// No arena reaches this handle.
const NO_HANDLE: u32 = u32::MAX;

#[derive(Debug, Default)]
pub(in crate::keyspace) struct Completed {
    oldest: Option<Handle>,
    newest: Option<Handle>,
    resident_bytes: u64,
    spilled: u64,
    files: Slab<FileUse>,
    /// The index of each file in `files`. The ids are random, so they serve as hashes.
    numbers: HashTable<(FileId, u32)>,
}

#[derive(Debug)]
struct FileUse {
    id: FileId,
    references: u64,
}

fn suffix_at(cell: &[u8]) -> usize {
    let is_spilled = cell[FLAGS_AT] & FLAG_SPILLED != 0;
    let stored_bytes = if is_spilled {
        0
    } else {
        read_u32(cell, VALUE_BYTES_AT)
    };
    HEADER_BYTES + read_u32(cell, KEY_BYTES_AT) as usize + stored_bytes as usize
}

fn neighbour(cell: &[u8], side: usize) -> Option<Handle> {
    let bits = read_u32(cell, suffix_at(cell) + side);
    (bits != NO_HANDLE).then(|| Handle::from_bits(bits))
}

fn set_neighbour(cell: &mut [u8], side: usize, handle: Option<Handle>) {
    put_u32(
        cell,
        suffix_at(cell) + side,
        handle.map_or(NO_HANDLE, Handle::to_bits),
    );
}

impl Completed {
    /// The total length of the resident records.
    pub(in crate::keyspace) fn resident_bytes(&self) -> u64 {
        self.resident_bytes
    }

    /// The number of spilled records.
    pub(in crate::keyspace) fn spilled(&self) -> u64 {
        self.spilled
    }

    /// Each file that has references, with their number.
    pub(in crate::keyspace) fn files(&self) -> impl Iterator<Item = (FileId, u64)> {
        let numbers = self.numbers.iter();
        numbers.map(|(id, number)| (*id, self.files.get(*number).references))
    }

    pub(in crate::keyspace) fn refers_to(&self, file: FileId) -> bool {
        self.numbers.find(file.0, |(id, _)| *id == file).is_some()
    }

    /// The resident records, oldest first.
    pub(super) fn queue(&self, arena: &Arena) -> impl Iterator<Item = Handle> {
        std::iter::successors(self.oldest, |handle| neighbour(arena.get(*handle), NEWER))
    }

    /// Adds a new resident record.
    pub(super) fn enqueue(&mut self, arena: &mut Arena, handle: Handle) {
        self.resident_bytes += u64::from(read_u32(arena.get(handle), VALUE_BYTES_AT));
        self.link(arena, self.newest, Some(handle));
        self.link(arena, Some(handle), None);
    }

    /// Points the neighbours of a resident record to its new cell.
    pub(super) fn moved(&mut self, arena: &mut Arena, to: Handle) {
        let cell = arena.get(to);
        let (older, newer) = (neighbour(cell, OLDER), neighbour(cell, NEWER));
        self.link(arena, older, Some(to));
        self.link(arena, Some(to), newer);
    }

    /// Stores and counts the reference of a new spilled record.
    pub(super) fn add_spilled(&mut self, cell: &mut [u8], reference: Reference) {
        let (id, references) = (reference.file, 0);
        let entry = self
            .numbers
            .entry(id.0, |(other, _)| *other == id, |(id, _)| id.0);
        let (_, number) = *entry
            .or_insert_with(|| (id, self.files.add(FileUse { id, references })))
            .get();
        self.files.get_mut(number).references += 1;
        self.spilled += 1;
        put_u32(cell, suffix_at(cell) + FILE, number);
        put_u32(cell, suffix_at(cell) + OFFSET, reference.offset);
    }

    /// The reference in the cell of a spilled record.
    pub(super) fn reference(&self, cell: &[u8]) -> Reference {
        Reference {
            file: self.files.get(read_u32(cell, suffix_at(cell) + FILE)).id,
            offset: read_u32(cell, suffix_at(cell) + OFFSET),
            value_bytes: read_u32(cell, VALUE_BYTES_AT),
        }
    }

    /// Forgets a resident or spilled record, before its cell is freed.
    pub(super) fn remove(&mut self, arena: &mut Arena, handle: Handle) {
        let cell = arena.get(handle);
        if cell[FLAGS_AT] & FLAG_SPILLED == 0 {
            self.resident_bytes -= u64::from(read_u32(cell, VALUE_BYTES_AT));
            let (older, newer) = (neighbour(cell, OLDER), neighbour(cell, NEWER));
            return self.link(arena, older, newer);
        }
        let number = read_u32(cell, suffix_at(cell) + FILE);
        let file = self.files.get_mut(number);
        file.references -= 1;
        self.spilled -= 1;
        if file.references == 0 {
            let FileUse { id, .. } = self.files.remove(number);
            let entry = self.numbers.find_entry(id.0, |(other, _)| *other == id);
            entry.expect("each file has a number").remove();
        }
    }

    /// Makes two records neighbours. `None` is an end of the queue.
    fn link(&mut self, arena: &mut Arena, older: Option<Handle>, newer: Option<Handle>) {
        match older {
            Some(older) => set_neighbour(arena.get_mut(older), NEWER, newer),
            None => self.oldest = newer,
        }
        match newer {
            Some(newer) => set_neighbour(arena.get_mut(newer), OLDER, older),
            None => self.newest = older,
        }
    }

    /// Asserts that the queue and the counts cover exactly the completed records among `handles`.
    #[cfg(test)]
    pub(super) fn check(&self, arena: &Arena, handles: &std::collections::HashSet<Handle>) {
        let (mut previous, mut bytes, mut count) = (None, 0, 0);
        for handle in self.queue(arena) {
            assert!(handles.contains(&handle));
            assert_eq!(neighbour(arena.get(handle), OLDER), previous.replace(handle));
            bytes += u64::from(read_u32(arena.get(handle), VALUE_BYTES_AT));
            count += 1;
        }
        assert_eq!((previous, bytes), (self.newest, self.resident_bytes));
        let cells = || handles.iter().map(|handle| arena.get(*handle));
        assert_eq!(
            cells()
                .filter(|cell| super::header::is_resident(cell[FLAGS_AT]))
                .count(),
            count
        );
        let mut files = std::collections::BTreeMap::new();
        for cell in cells().filter(|cell| cell[FLAGS_AT] & FLAG_SPILLED != 0) {
            *files.entry(self.reference(cell).file).or_insert(0) += 1;
        }
        assert_eq!(files.values().sum::<u64>(), self.spilled);
        assert_eq!(files, self.files().collect());
    }
}
