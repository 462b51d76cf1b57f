//! One level of the expiry wheel: a ring of slots and a bitmap of the non-empty ones.
//!
//! The low 9 bits of a tick select its slot. Ticks cannot collide, because a level holds at most 512 consecutive ticks
//! (see [`super::wheel`]).

use std::mem::size_of;

use super::chunked_vec::ChunkedVec;

const RING: usize = 512;
const RING_TICKS: u64 = 512;

/// One level's slots.
#[derive(Debug)]
pub(super) struct Ring {
    slots: Vec<ChunkedVec>,
    /// One bit for each slot that is not empty.
    occupied: [u64; RING / 64],
}

pub(super) fn ring_index(tick: u64) -> usize {
    usize::try_from(tick % RING_TICKS).expect("below 512")
}

impl Ring {
    /// Bytes that a ring of empty slots takes on the heap.
    pub(super) const HEAP_BYTES: usize = RING * size_of::<ChunkedVec>();

    pub(super) fn new() -> Self {
        let mut slots = Vec::new();
        slots.resize_with(RING, ChunkedVec::default);
        Self {
            slots,
            occupied: [0; RING / 64],
        }
    }

    pub(super) fn handles(&self, ring: usize) -> &ChunkedVec {
        &self.slots[ring]
    }

    #[cfg(test)]
    pub(super) fn slots(&self) -> &[ChunkedVec] {
        &self.slots
    }

    /// Modifies a slot and updates the bitmap.
    pub(super) fn change<R>(&mut self, ring: usize, change: impl FnOnce(&mut ChunkedVec) -> R) -> R {
        let handles = &mut self.slots[ring];
        let result = change(handles);
        let bit = 1 << (ring % 64);
        if handles.is_empty() {
            self.occupied[ring / 64] &= !bit;
        } else {
            self.occupied[ring / 64] |= bit;
        }
        result
    }

    /// Frees about `budget` handles of a ring that is being dropped. Returns true when done.
    pub(super) fn discard(&mut self, budget: &mut usize) -> bool {
        for handles in &mut self.slots {
            if !handles.discard(budget) {
                return false;
            }
        }
        true
    }

    /// The first slot at or after the tick `from` that is not empty, as a tick.
    pub(super) fn first_from(&self, from: u64) -> Option<u64> {
        let start = ring_index(from);
        let words = self.occupied.len();
        // The first word is visited twice: first for its bits from `start` on, and after the wrap-around for the rest.
        for step in 0..=words {
            let at = (start / 64 + step) % words;
            let mut word = self.occupied[at];
            if step == 0 {
                word &= u64::MAX << (start % 64);
            }
            if word != 0 {
                let ring = at * 64 + word.trailing_zeros() as usize;
                let distance = (ring + RING - start) % RING;
                return Some(from + u64::try_from(distance).expect("below 512"));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::arena::Handle;

    #[test]
    fn finds_the_nearest_occupied_slot_from_every_position() {
        for taken in [0, 1, 63, 64, 200, 511] {
            let mut ring = Ring::new();
            assert_eq!(ring.first_from(taken), None);
            ring.change(ring_index(taken), |handles| handles.push(Handle::from_bits(1)));
            for from in 5 * RING_TICKS..6 * RING_TICKS {
                let found = ring.first_from(from).unwrap();
                assert!(found >= from && found < from + RING_TICKS && found % RING_TICKS == taken);
            }
            let other = (taken + 100) % RING_TICKS;
            ring.change(ring_index(other), |handles| handles.push(Handle::from_bits(1)));
            for from in 0..RING_TICKS {
                let ahead = |tick: u64| from + (tick + RING_TICKS - from) % RING_TICKS;
                assert_eq!(ring.first_from(from), Some(ahead(taken).min(ahead(other))));
            }
            ring.change(ring_index(taken), |handles| handles.swap_remove(0));
            assert_eq!(ring.first_from(0), Some(other));
        }
    }
}
