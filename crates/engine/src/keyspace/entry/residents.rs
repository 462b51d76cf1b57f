//! The items in the table of one database, in the order of their positions.
//!
//! The queue is a doubly linked list through the cells. A separate queue would need compaction, because items can leave
//! it in any order.

use idem_protocol::results::Place;

use super::header::{HEADER_BYTES, KEY_BYTES_AT, VALUE_BYTES_AT, put_u32, put_u64, read_u32, read_u64};
use crate::keyspace::arena::{Arena, Handle};

/// The bytes that an item has at the end of its cell, and the offsets of their fields.
pub(super) const SUFFIX_BYTES: usize = 17;
const OLDER: usize = 0;
const NEWER: usize = 4;
const POSITION: usize = 8;
const CLASS: usize = 16;
/// No arena reaches this handle.
const NO_HANDLE: u32 = u32::MAX;

#[derive(Debug, Default)]
pub(in crate::keyspace) struct Residents {
    oldest: Option<Handle>,
    newest: Option<Handle>,
    count: u64,
    bytes: u64,
}

fn suffix_at(cell: &[u8]) -> usize {
    HEADER_BYTES + read_u32(cell, KEY_BYTES_AT) as usize + read_u32(cell, VALUE_BYTES_AT) as usize
}

pub(super) fn cell_bytes(cell: &[u8]) -> u64 {
    (suffix_at(cell) + SUFFIX_BYTES) as u64
}

pub(super) fn place(cell: &[u8]) -> Place {
    let at = suffix_at(cell);
    Place {
        position: read_u64(cell, at + POSITION),
        class: cell[at + CLASS],
    }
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

impl Residents {
    pub(in crate::keyspace) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(in crate::keyspace) fn count(&self) -> u64 {
        self.count
    }

    pub(in crate::keyspace) fn oldest(&self) -> Option<Handle> {
        self.oldest
    }

    /// The resident records, oldest first.
    pub(super) fn queue(&self, arena: &Arena) -> impl Iterator<Item = Handle> {
        std::iter::successors(self.oldest, |handle| neighbour(arena.get(*handle), NEWER))
    }

    /// Adds the newest item.
    pub(super) fn enqueue(&mut self, arena: &mut Arena, handle: Handle, place: Place) {
        let cell = arena.get_mut(handle);
        put_u64(cell, suffix_at(cell) + POSITION, place.position);
        cell[suffix_at(cell) + CLASS] = place.class;
        self.count += 1;
        self.bytes += cell_bytes(cell);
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

    /// Forgets an item, before its cell is freed.
    pub(super) fn remove(&mut self, arena: &mut Arena, handle: Handle) {
        let cell = arena.get(handle);
        self.count -= 1;
        self.bytes -= cell_bytes(cell);
        let (older, newer) = (neighbour(cell, OLDER), neighbour(cell, NEWER));
        self.link(arena, older, newer);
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
        let mut previous = None;
        let mut bytes = 0;
        let mut count = 0;
        for handle in self.queue(arena) {
            assert!(handles.contains(&handle));
            assert_eq!(neighbour(arena.get(handle), OLDER), previous.replace(handle));
            bytes += cell_bytes(arena.get(handle));
            count += 1;
        }
        assert_eq!((previous, bytes, count), (self.newest, self.bytes, self.count));
        let items = handles
            .iter()
            .filter(|handle| super::header::is_item(arena.get(**handle)));
        assert_eq!(items.count() as u64, count);
    }
}
