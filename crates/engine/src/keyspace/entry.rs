//! Stores a key, its value and its deadline in one arena cell.
//!
//! Layout: `deadline 8 | wheel index 4 | key length 4 | value length 4 | flags 1 | key | value`.
//!
//! An item has 17 more bytes at the end: its place, and its links in the queue of the items.
//!
//! A pending IDEM record with a 20-byte key, a 64-byte fingerprint and a 32-byte owner takes a 152-byte cell. It also
//! takes 9 bytes in the table and 4 bytes in the wheel.

mod header;
mod residents;

use idem_protocol::Deadline;
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::results::Place;
use idem_protocol::wal::PackedHash;

use self::header::{
    DEADLINE_AT, FLAG_ENTRY, FLAG_HASH, FLAG_IDEM, FLAG_ITEM, FLAG_PENDING, FLAGS_AT, HEADER_BYTES, INDEX_AT,
    KEY_BYTES_AT, LEVEL_MASK, LEVEL_SHIFT, VALUE_BYTES_AT, is_item, put_u32, put_u64, read_u32, read_u64,
};
use self::residents::{Residents, SUFFIX_BYTES};
use super::arena::{Arena, Defrag, Handle};
use super::wheel::Location;
use crate::sliding::SlidingGroup;

/// A value to store under a key.
pub(super) enum Content<'a> {
    /// A string. [`Entries::add`] checks whether it is an IDEM record.
    String(&'a [u8]),
    /// An IDEM record, which is encoded directly into the cell.
    Idem(&'a IdemRecord<'a>),
    Hash(PackedHash<'a>),
    /// A packed, completed IDEM record that is an item.
    Item(&'a [u8], Place),
}

/// All entries of a database, addressed by handle.
#[derive(Debug, Default)]
pub(super) struct Entries {
    arena: Arena,
    /// The page that is being emptied.
    defrag: Option<Defrag>,
    residents: Residents,
}

/// The result of one defragmentation step.
#[derive(Clone, Copy, Debug)]
pub(super) enum DefragStep {
    /// No entry moved; there may be more to do.
    Nothing,
    /// An entry moved to a new cell.
    Entry { from: Handle, to: Handle },
}

impl Entries {
    /// Stores an entry. The caller adds it to the wheel.
    pub(super) fn add(&mut self, key: &[u8], deadline: u64, content: Content<'_>) -> Handle {
        let (flags, value_bytes, suffix_bytes) = match &content {
            Content::String(value) => {
                let flags = IdemRecord::decode_stored(value).map_or(0, |record| idem_flags(&record));
                (flags, value.len(), 0)
            }
            Content::Idem(record) => (idem_flags(record), record.encoded_len(), 0),
            Content::Hash(hash) => (FLAG_HASH, hash.bytes().len(), 0),
            Content::Item(value, _) => (FLAG_IDEM | FLAG_ITEM, value.len(), SUFFIX_BYTES),
        };
        let handle = self
            .arena
            .add(HEADER_BYTES + key.len() + value_bytes + suffix_bytes);
        let cell = self.arena.get_mut(handle);
        put_u64(cell, DEADLINE_AT, deadline);
        put_u32(cell, INDEX_AT, Location::NONE.index);
        put_u32(cell, KEY_BYTES_AT, length(key.len()));
        put_u32(cell, VALUE_BYTES_AT, length(value_bytes));
        cell[FLAGS_AT] = FLAG_ENTRY | flags | (Location::NONE.level << LEVEL_SHIFT);
        let value_at = HEADER_BYTES + key.len();
        cell[HEADER_BYTES..value_at].copy_from_slice(key);
        match content {
            Content::String(value) => cell[value_at..value_at + value_bytes].copy_from_slice(value),
            Content::Idem(record) => record.encode_into(&mut cell[value_at..value_at + value_bytes]),
            Content::Hash(hash) => cell[value_at..value_at + value_bytes].copy_from_slice(hash.bytes()),
            Content::Item(value, place) => {
                cell[value_at..value_at + value_bytes].copy_from_slice(value);
                self.residents.enqueue(&mut self.arena, handle, place);
            }
        }
        handle
    }

    /// Frees an entry that has left the wheel.
    pub(super) fn remove(&mut self, handle: Handle) {
        if is_item(self.arena.get(handle)) {
            self.residents.remove(&mut self.arena, handle);
        }
        self.free(handle);
    }

    fn free(&mut self, handle: Handle) {
        self.arena.get_mut(handle)[FLAGS_AT] = 0;
        self.arena.remove(handle);
    }

    /// Moves at most one entry out of a sparse page. Returns `None` if no page is worth emptying.
    ///
    /// The caller must update the moved handle in the table and the wheel.
    pub(super) fn defrag_step(&mut self) -> Option<DefragStep> {
        let Some(defrag) = &mut self.defrag else {
            if self.arena.release_spare() {
                return Some(DefragStep::Nothing);
            }
            self.defrag = Some(self.arena.begin_defrag()?);
            return Some(DefragStep::Nothing);
        };
        let Some(from) = self.arena.next_to_move(defrag) else {
            self.defrag = None;
            return Some(DefragStep::Nothing);
        };
        if self.arena.get(from)[FLAGS_AT] & FLAG_ENTRY == 0 {
            return Some(DefragStep::Nothing);
        }
        let bytes = self.arena.get(from).to_vec();
        let to = self.arena.add(bytes.len());
        self.arena.get_mut(to).copy_from_slice(&bytes);
        if is_item(&bytes) {
            self.residents.moved(&mut self.arena, to);
        }
        self.free(from);
        Some(DefragStep::Entry { from, to })
    }

    pub(super) fn get(&self, handle: Handle) -> EntryRef<'_> {
        EntryRef {
            cell: self.arena.get(handle),
        }
    }

    pub(super) fn residents(&self) -> &Residents {
        &self.residents
    }

    /// The items, oldest first.
    pub(super) fn oldest_items(&self) -> impl Iterator<Item = EntryRef<'_>> {
        self.residents.queue(&self.arena).map(|handle| self.get(handle))
    }

    pub(super) fn set_deadline(&mut self, handle: Handle, deadline: u64) {
        put_u64(self.arena.get_mut(handle), DEADLINE_AT, deadline);
    }

    pub(super) fn set_location(&mut self, handle: Handle, location: Location) {
        let cell = self.arena.get_mut(handle);
        put_u32(cell, INDEX_AT, location.index);
        cell[FLAGS_AT] = (cell[FLAGS_AT] & !LEVEL_MASK) | (location.level << LEVEL_SHIFT);
    }

    /// See [`Arena::is_at_capacity`].
    pub(super) fn is_at_capacity(&self) -> bool {
        self.arena.is_at_capacity()
    }

    /// Bytes of everything stored.
    pub(super) fn used_bytes(&self) -> usize {
        self.arena.used_bytes()
    }

    /// Bytes allocated, including free cells.
    pub(super) fn held_bytes(&self) -> usize {
        self.arena.held_bytes()
    }

    /// Asserts that the memory accounting covers exactly `handles`.
    #[cfg(test)]
    pub(super) fn check(&self, handles: &std::collections::HashSet<Handle>) {
        self.arena.check(handles);
        self.residents.check(&self.arena, handles);
    }

    pub(super) fn into_arena(self) -> Arena {
        self.arena
    }
}

fn idem_flags(record: &IdemRecord<'_>) -> u8 {
    if record.state.is_pending() {
        FLAG_IDEM | FLAG_PENDING
    } else {
        FLAG_IDEM
    }
}

#[cold]
fn stored_hash(bytes: &[u8]) -> PackedHash<'_> {
    PackedHash::decode(bytes).expect("only a packed hash is stored with its flag")
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a key or value fits one record, which is at most 512 MiB")
}

/// A borrowed entry. It may have expired: the caller must check [`EntryRef::deadline`].
#[derive(Clone, Copy, Debug)]
pub struct EntryRef<'a> {
    cell: &'a [u8],
}

/// The value of an entry.
#[derive(Clone, Copy, Debug)]
pub enum ValueRef<'a> {
    /// The bytes of a string (an IDEM record is one, too).
    String(&'a [u8]),
    /// Fields and their values; never empty.
    Hash(PackedHash<'a>),
}

impl<'a> EntryRef<'a> {
    /// The key.
    pub fn key(&self) -> &'a [u8] {
        &self.cell[HEADER_BYTES..self.value_at()]
    }

    /// The deadline in Unix ms, or none.
    pub fn deadline(&self) -> Deadline {
        Deadline::at(self.deadline_ms())
    }

    /// The value, borrowed.
    pub fn value(&self) -> ValueRef<'a> {
        let at = self.value_at();
        let bytes = &self.cell[at..at + read_u32(self.cell, VALUE_BYTES_AT) as usize];
        match self.cell[FLAGS_AT] & FLAG_HASH {
            0 => ValueRef::String(bytes),
            _ => ValueRef::Hash(stored_hash(bytes)),
        }
    }

    /// The place of a completed IDEM record with a deadline.
    #[inline]
    pub fn item(&self) -> Option<Place> {
        is_item(self.cell).then(|| residents::place(self.cell))
    }

    /// The size of the cell.
    #[inline]
    pub(super) fn memory_bytes(&self) -> u64 {
        self.cell.len() as u64
    }

    /// The size of an item in the table.
    pub(super) fn resident_bytes(&self) -> u64 {
        residents::cell_bytes(self.cell)
    }

    /// Whether the value is a well-formed stored IDEM record. Reads a flag and does not parse the value.
    pub fn is_idem(&self) -> bool {
        self.cell[FLAGS_AT] & FLAG_IDEM != 0
    }

    /// Whether the value is a pending IDEM record.
    pub(crate) fn is_pending(&self) -> bool {
        self.cell[FLAGS_AT] & FLAG_PENDING != 0
    }

    /// Whether the value is a released IDEM record. The flags rule that out for nearly every other entry.
    #[inline]
    pub(super) fn is_released(&self) -> bool {
        self.cell[FLAGS_AT] & (FLAG_IDEM | FLAG_PENDING | FLAG_ITEM) == FLAG_IDEM
            && self.idem_state().is_some_and(IdemState::is_released)
    }

    /// Whether a BEGIN in doubt has written the value.
    pub(super) fn is_forgotten(&self) -> bool {
        self.idem_state().is_some_and(IdemState::is_forgotten)
    }

    /// Whether the value is a pending record that was begun without KEEP. Once it is gone, its operation can run again.
    pub(crate) fn is_pending_without_keep(&self) -> bool {
        self.is_pending() && self.idem_state().is_some_and(|state| state.kept().is_none())
    }

    /// The group of a record that was begun with SLIDING.
    #[inline]
    pub(super) fn sliding_group(&self) -> Option<SlidingGroup<'a>> {
        if !self.is_pending() || !IdemRecord::is_packed_sliding(&self.cell[self.value_at()..]) {
            return None;
        }
        let record = self.idem()?;
        Some(SlidingGroup {
            name: record.label.name,
            is_forgotten: record.state.is_forgotten(),
        })
    }

    fn idem_state(&self) -> Option<IdemState> {
        self.idem().map(|record| record.state)
    }

    fn idem(&self) -> Option<IdemRecord<'a>> {
        match self.value() {
            ValueRef::String(value) => IdemRecord::decode_stored(value).ok(),
            ValueRef::Hash(_) => None,
        }
    }

    /// Unix ms, 0 = none.
    pub(super) fn deadline_ms(&self) -> u64 {
        read_u64(self.cell, DEADLINE_AT)
    }

    /// The entry's location in the wheel. Valid only if the entry has a deadline.
    pub(super) fn location(&self) -> Location {
        Location {
            level: (self.cell[FLAGS_AT] & LEVEL_MASK) >> LEVEL_SHIFT,
            index: read_u32(self.cell, INDEX_AT),
        }
    }

    pub(super) fn is_item(&self) -> bool {
        is_item(self.cell)
    }

    fn value_at(&self) -> usize {
        HEADER_BYTES + read_u32(self.cell, KEY_BYTES_AT) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pending records dominate the memory of a large keyspace.
    #[test]
    fn a_pending_record_is_compact() {
        let mut entries = Entries::default();
        let before = entries.used_bytes();
        entries.add(&[b'k'; 20], 5, Content::String(&[b'v'; 107]));
        let metadata = 4096;
        assert!(entries.used_bytes() - before <= 152 + metadata);
        assert_eq!(entries.get(entries.arena_first()).cell.len(), 152);
    }

    impl Entries {
        /// The first cell of the first page.
        fn arena_first(&self) -> Handle {
            Handle::from_bits(0)
        }
    }

    #[test]
    fn cell_fields_round_trip() {
        for (key, value) in [
            (&b""[..], &b""[..]),
            (b"k", b""),
            (b"", b"v"),
            (b"key", b"value"),
            (&[0xff; 300], &[7; 70000]),
        ] {
            let mut entries = Entries::default();
            let handle = entries.add(key, 77, Content::String(value));
            let location = Location {
                level: 6,
                index: 0xdead_beef,
            };
            entries.set_location(handle, location);
            entries.set_deadline(handle, u64::MAX);
            let entry = entries.get(handle);
            assert_eq!(entry.location(), location);
            assert_eq!(entry.deadline_ms(), u64::MAX);
            assert_eq!(entry.key(), key);
            assert!(!entry.is_idem());
            let ValueRef::String(read) = entry.value() else {
                panic!("expected a string")
            };
            assert_eq!(read, value);
        }
    }
}
