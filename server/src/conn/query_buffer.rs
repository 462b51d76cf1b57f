//! A connection's read buffer. It grows with the bytes received, never with a length that the client only declares.
//!
//! An idle connection keeps a small buffer, so that ten thousand idle clients stay cheap.

use bytes::BufMut;

/// The read size for a client that sends little.
const READ_BYTES_MIN: usize = 4 << 10;

/// The maximum read size. Each read is parsed without yielding, and 64 KiB can hold nine thousand arguments.
const READ_BYTES_MAX: usize = 64 << 10;

/// Above this size, the buffer may grow fivefold for a long argument. Below it, copying is cheap and doubling wastes
/// less.
const LONG_BYTES: usize = 1 << 20;

/// Received bytes that no command has consumed yet.
#[derive(Debug)]
pub(super) struct QueryBuffer {
    buffer: Vec<u8>,
    start: usize,
    /// The size of the next read, adapted to recent reads.
    read_bytes: usize,
    /// The space offered to the last read.
    offered: usize,
    /// The total of all reads.
    received_bytes: u64,
}

impl Default for QueryBuffer {
    fn default() -> Self {
        QueryBuffer {
            buffer: Vec::new(),
            start: 0,
            read_bytes: READ_BYTES_MIN,
            offered: 0,
            received_bytes: 0,
        }
    }
}

impl QueryBuffer {
    /// The unconsumed bytes.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// The number of bytes that were consumed since the connection began.
    pub(super) fn position(&self) -> u64 {
        self.received_bytes - self.bytes().len() as u64
    }

    /// Drops `count` bytes from the front.
    pub(super) fn consume(&mut self, count: usize) {
        self.start += count;
        assert!(
            self.start <= self.buffer.len(),
            "consumed more bytes than were received"
        );
        if self.start == self.buffer.len() {
            self.buffer.clear();
            self.buffer.shrink_to(self.read_bytes);
            self.start = 0;
        }
    }

    /// Returns space for the next read. `missing` is the number of bytes that the incomplete command still needs, or 1
    /// if unknown. The client controls that number, so one step adds at most four times the bytes received.
    pub(super) fn room(&mut self, missing: usize) -> impl BufMut + '_ {
        if self.start > 0 && self.start >= self.buffer.len() / 2 {
            self.buffer.drain(..self.start);
            self.start = 0;
        }
        let length = self.buffer.len();
        if self.buffer.capacity() - length < missing.clamp(1, self.read_bytes / 2) {
            // Growing copies the buffer and blocks other clients. A short buffer doubles. A long argument grows to a
            // quarter of its size and then to its exact size, which copies less.
            let more = if length < LONG_BYTES {
                length
            } else if missing <= length.saturating_mul(4) {
                missing.max(length)
            } else {
                let quarter = length.saturating_add(missing) / 4;
                quarter.clamp(length.saturating_mul(2), length.saturating_mul(4)) - length
            };
            self.buffer.reserve_exact(more.max(self.read_bytes));
        }
        self.offered = (self.buffer.capacity() - self.buffer.len()).min(READ_BYTES_MAX);
        (&mut self.buffer).limit(self.offered)
    }

    /// Counts the bytes just read, and adapts the next read size to them.
    pub(super) fn note_read(&mut self, count: usize) {
        self.received_bytes += count as u64;
        if count >= self.offered {
            self.read_bytes = (self.read_bytes * 2).min(READ_BYTES_MAX);
        } else if count < self.read_bytes / 4 {
            self.read_bytes = (self.read_bytes / 2).max(READ_BYTES_MIN);
        }
    }

    /// Allocated bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.buffer.capacity()
    }
}

#[cfg(test)]
mod tests {
    use super::{LONG_BYTES, QueryBuffer, READ_BYTES_MAX, READ_BYTES_MIN};
    use bytes::BufMut;

    /// Simulates one read of at most `max` bytes and returns its size.
    fn fill(input: &mut QueryBuffer, missing: usize, max: usize) -> usize {
        let mut room = input.room(missing);
        let count = room.remaining_mut().min(max);
        room.put_bytes(7, count);
        drop(room);
        input.note_read(count);
        count
    }

    #[test]
    fn keeps_order() {
        let mut input = QueryBuffer::default();
        let (mut next_in, mut next_out) = (0_u32, 0_u32);
        for round in 0..2_000_usize {
            let mut room = input.room(1);
            let words = (room.remaining_mut() / 4).min(round % 700);
            for _ in 0..words {
                room.put_u32(next_in);
                next_in += 1;
            }
            drop(room);
            input.note_read(words * 4);
            let take = (input.bytes().len() / 4).min(round * 7 % 600);
            for _ in 0..take {
                let word: [u8; 4] = input.bytes()[..4].try_into().unwrap();
                assert_eq!(u32::from_be_bytes(word), next_out);
                next_out += 1;
                input.consume(4);
            }
        }
        assert!(next_out > 10_000);
    }

    #[test]
    fn memory_is_proportional_to_received_bytes() {
        let mut input = QueryBuffer::default();
        let (mut moves, mut memory) = (0, 0);
        for _ in 0..4000 {
            let before = input.bytes().len();
            let count = fill(&mut input, 1, usize::MAX);
            assert!((1..=READ_BYTES_MAX).contains(&count));
            let bound = 2 * before + 2 * READ_BYTES_MAX;
            assert!(
                input.memory_bytes() <= bound,
                "{} for {before}",
                input.memory_bytes()
            );
            moves += usize::from(input.memory_bytes() != memory);
            memory = input.memory_bytes();
        }
        // 250 MiB by now.
        assert!(moves < 20, "the buffer was moved {moves} times");
        input.consume(input.bytes().len());
        assert!(input.memory_bytes() <= READ_BYTES_MAX);
        for _ in 0..10 {
            let count = fill(&mut input, 1, 20);
            input.consume(count);
        }
        assert!(input.memory_bytes() <= READ_BYTES_MIN * 2);
    }

    /// The buffer also never exceeds five times the bytes received.
    #[test]
    fn an_announced_argument_ends_in_a_buffer_of_its_size() {
        const ALL: usize = (16 << 20) + 40;
        let mut input = QueryBuffer::default();
        let mut moved = 0;
        let mut memory = 0;
        while input.bytes().len() < ALL {
            let before = input.bytes().len();
            fill(&mut input, ALL - before, usize::MAX);
            let factor = if before < LONG_BYTES { 2 } else { 5 };
            assert!(input.memory_bytes() <= factor * before + 2 * READ_BYTES_MAX);
            if input.memory_bytes() != memory {
                moved += before;
                memory = input.memory_bytes();
            }
        }
        assert_eq!((input.bytes().len(), input.memory_bytes()), (ALL, ALL));
        assert!(moved < ALL * 3 / 5, "{moved} bytes were moved");
    }
}
