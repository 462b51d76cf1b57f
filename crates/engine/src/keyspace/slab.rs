//! A slab: values addressed by small, reusable indices. Storage is chunked, so growth copies at most one chunk.

use std::mem::size_of;

const CHUNK: usize = 256;

#[derive(Debug)]
enum Slot<T> {
    Occupied(T),
    /// Links to the next free slot.
    Free(Option<u32>),
}

#[derive(Debug)]
pub(super) struct Slab<T> {
    chunks: Vec<Vec<Slot<T>>>,
    free: Option<u32>,
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Self {
            chunks: Vec::new(),
            free: None,
        }
    }
}

const SLOT_IS_OCCUPIED: &str = "the slab index refers to an occupied slot";

impl<T> Slab<T> {
    pub(super) fn add(&mut self, value: T) -> u32 {
        if let Some(index) = self.free {
            let slot = &mut self.chunks[index as usize / CHUNK][index as usize % CHUNK];
            if let Slot::Free(next) = slot {
                self.free = *next;
            }
            *slot = Slot::Occupied(value);
            return index;
        }
        if self.chunks.last().is_none_or(|chunk| chunk.len() == CHUNK) {
            self.chunks.push(Vec::new());
        }
        let before = (self.chunks.len() - 1) * CHUNK;
        let last = self.chunks.last_mut().expect("a chunk was just added if needed");
        last.push(Slot::Occupied(value));
        u32::try_from(before + last.len() - 1).expect("2^32 hashes would take more than 400 GB")
    }

    pub(super) fn get(&self, index: u32) -> &T {
        match &self.chunks[index as usize / CHUNK][index as usize % CHUNK] {
            Slot::Occupied(value) => value,
            Slot::Free(_) => panic!("{SLOT_IS_OCCUPIED}"),
        }
    }

    pub(super) fn get_mut(&mut self, index: u32) -> &mut T {
        match &mut self.chunks[index as usize / CHUNK][index as usize % CHUNK] {
            Slot::Occupied(value) => value,
            Slot::Free(_) => panic!("{SLOT_IS_OCCUPIED}"),
        }
    }

    pub(super) fn remove(&mut self, index: u32) -> T {
        let slot = &mut self.chunks[index as usize / CHUNK][index as usize % CHUNK];
        match std::mem::replace(slot, Slot::Free(self.free.replace(index))) {
            Slot::Occupied(value) => value,
            Slot::Free(_) => panic!("{SLOT_IS_OCCUPIED}"),
        }
    }

    /// Removes any value. Breaks the free list, so use it only on a slab that is being dropped.
    pub(super) fn pop(&mut self) -> Option<T> {
        loop {
            match self.chunks.last_mut()?.pop() {
                Some(Slot::Occupied(value)) => return Some(value),
                Some(Slot::Free(_)) => {}
                None => _ = self.chunks.pop(),
            }
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.chunks.capacity() * size_of::<Vec<Slot<T>>>()
            + self
                .chunks
                .iter()
                .map(|chunk| chunk.capacity() * size_of::<Slot<T>>())
                .sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indices_are_reused() {
        let mut slab = Slab::default();
        let indices: Vec<u32> = (0..1000).map(|value| slab.add(value)).collect();
        assert_eq!(indices, (0..1000).collect::<Vec<_>>());
        for index in (0..1000).step_by(3) {
            assert_eq!(slab.remove(index), index);
        }
        let memory = slab.memory_bytes();
        for value in 0..334 {
            let index = slab.add(5000 + value);
            assert!(index.is_multiple_of(3) && index < 1000);
            assert_eq!(*slab.get(index), 5000 + value);
        }
        assert_eq!(slab.add(7), 1000);
        assert!(slab.memory_bytes() == memory);
        *slab.get_mut(1000) += 1;
        assert_eq!(*slab.get(1000), 8);
        let mut left = 0;
        while slab.pop().is_some() {
            left += 1;
        }
        assert_eq!(left, 1001);
        assert!(slab.memory_bytes() < memory);
    }
}
