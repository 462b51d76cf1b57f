//! A vector of handles, stored in chunks. Each slot of the expiry wheel is one such vector.
//!
//! A `Vec` of a million handles copies four megabytes when it grows. This type copies only one pointer per 128 handles.

use std::mem::size_of;

use super::arena::Handle;
use super::memory::allocated_size;

const CHUNK: usize = 128;

/// An unordered list of handles, addressed by index.
#[derive(Debug, Default)]
pub(super) struct ChunkedVec {
    #[expect(clippy::vec_box, reason = "a doubling of the list must not copy the chunks")]
    chunks: Vec<Box<[u32; CHUNK]>>,
    len: usize,
}

impl ChunkedVec {
    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Appends a handle and returns its index.
    pub(super) fn push(&mut self, handle: Handle) -> u32 {
        let index = self.len;
        if index.is_multiple_of(CHUNK) {
            self.chunks.push(Box::new([0; CHUNK]));
        }
        self.chunks[index / CHUNK][index % CHUNK] = handle.to_bits();
        self.len += 1;
        u32::try_from(index).expect("2^32 entries in one slot of a wheel would take more than 400 GB")
    }

    pub(super) fn get(&self, index: u32) -> Handle {
        let index = index as usize;
        assert!(
            index < self.len,
            "index {index} out of bounds for length {}",
            self.len
        );
        Handle::from_bits(self.chunks[index / CHUNK][index % CHUNK])
    }

    pub(super) fn set(&mut self, index: u32, handle: Handle) {
        let index = index as usize;
        assert!(
            index < self.len,
            "index {index} out of bounds for length {}",
            self.len
        );
        self.chunks[index / CHUNK][index % CHUNK] = handle.to_bits();
    }

    /// The last index and its handle.
    pub(super) fn last(&self) -> Option<(u32, Handle)> {
        let index = u32::try_from(self.len.checked_sub(1)?).expect("push checked that indices fit 32 bits");
        Some((index, self.get(index)))
    }

    /// Removes a handle and moves the last one into the gap. Returns the moved handle.
    pub(super) fn swap_remove(&mut self, index: u32) -> Option<Handle> {
        let (last_index, last) = self.last().expect("the vector holds the handle to remove");
        self.set(index, last);
        self.len -= 1;
        self.chunks.truncate(self.len.div_ceil(CHUNK));
        if self.chunks.is_empty() {
            self.chunks = Vec::new();
        }
        (index != last_index).then_some(last)
    }

    /// Frees about `budget` handles, in whole chunks. Returns true when the vector is empty.
    pub(super) fn discard(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 && self.chunks.pop().is_some() {
            *budget = budget.saturating_sub(CHUNK);
        }
        self.len = self.len.min(self.chunks.len() * CHUNK);
        self.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.chunks.len() * size_of::<[u32; CHUNK]>()
            + allocated_size(self.chunks.capacity() * size_of::<usize>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swap_remove_keeps_other_indices_valid() {
        for len in [1_u32, 2, 127, 128, 129, 257, 1000] {
            for removed in [0, len / 2, len - 1] {
                let mut handles = ChunkedVec::default();
                for n in 0..len {
                    assert_eq!(handles.push(Handle::from_bits(n * 10)), n);
                }
                let moved = handles.swap_remove(removed);
                assert_eq!(
                    moved,
                    (removed != len - 1).then_some(Handle::from_bits((len - 1) * 10))
                );
                assert_eq!(handles.last().map_or(0, |(index, _)| index + 1), len - 1);
                for n in (0..len - 1).filter(|n| *n != removed) {
                    assert_eq!(handles.get(n), Handle::from_bits(n * 10));
                }
            }
        }
    }

    #[test]
    fn an_emptied_vector_frees_its_memory() {
        let mut handles = ChunkedVec::default();
        (0..10_000).for_each(|n| _ = handles.push(Handle::from_bits(n)));
        while let Some((index, _)) = handles.last() {
            handles.swap_remove(index);
        }
        assert_eq!(handles.memory_bytes(), 0);
    }
}
