//! A connection's encoded replies, each with the lsn that it depends on.
//!
//! ```text
//!   sent │ released │ waiting for the barrier │ being written by the node
//!        └ sent     └ released                └ marked
//! ```
//!
//! A reply is sent only after the barrier has reached its lsn **and** all earlier replies are sent. Each mark therefore
//! stores the highest lsn of the unreleased replies so far, which keeps the marks sorted. Errors and misses follow the same rule.

use std::collections::VecDeque;

use idem_protocol::lsn::Lsn;

/// An emptied buffer keeps at most this much memory for the next replies.
const REUSED_BYTES_MAX: usize = 16 << 10;

/// The next reply starts a new chunk above this size. Growing or compacting one large buffer would block all clients.
const CHUNK_BYTES: usize = 256 << 10;

/// End of the replies that depend on `lsn` and nothing later.
#[derive(Clone, Copy, Debug)]
struct Mark {
    end: u64,
    lsn: Lsn,
}

/// The unsent replies of one connection. Positions count from its first reply, and `sent ≤ released ≤ marked`.
#[derive(Debug, Default)]
pub struct OutputBuffer {
    /// The chunks before `tail`, oldest first. They have no spare capacity.
    chunks: VecDeque<Box<[u8]>>,
    /// The total length of `chunks`.
    chunks_bytes: usize,
    /// The chunk that receives new replies.
    tail: Vec<u8>,
    /// The sent bytes of the oldest chunk.
    front: usize,
    sent: u64,
    released: u64,
    marked: u64,
    /// Sorted by `end` and by `lsn`; all ends lie above `released`.
    marks: VecDeque<Mark>,
    /// The highest lsn of the commands that have deferred their reply since the last mark. The next reply inherits it.
    deferred: Lsn,
    /// See [`OutputBuffer::hold_from`].
    held_from: Option<u64>,
}

impl OutputBuffer {
    /// The buffer for the next reply. The caller may only append, and must call [`OutputBuffer::mark`] afterwards.
    #[inline]
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        if self.tail.len() > CHUNK_BYTES {
            self.chunks_bytes += self.tail.len();
            self.chunks.push_back(std::mem::take(&mut self.tail).into());
        }
        &mut self.tail
    }

    /// Marks the bytes appended since the last mark as depending on `lsn`.
    #[inline]
    pub fn mark(&mut self, lsn: Lsn) {
        let end = self.position();
        assert!(self.marked <= end, "replies already marked were removed");
        let lsn = lsn.max(std::mem::take(&mut self.deferred));
        if self.marked == end {
            self.deferred = lsn;
            return;
        }
        self.marked = end;
        match self.marks.back_mut() {
            Some(last) if last.lsn >= lsn => last.end = end,
            _ => self.marks.push_back(Mark { end, lsn }),
        }
    }

    /// The highest lsn that an unreleased reply depends on, or 0.
    pub fn depends_on(&self) -> Lsn {
        self.marks
            .back()
            .map_or(Lsn::ZERO, |mark| mark.lsn)
            .max(self.deferred)
    }

    /// Releases the replies that depend on at most `barrier`. They stay released even if the barrier later decreases.
    pub fn release(&mut self, barrier: Lsn) {
        while let Some(first) = self.marks.front()
            && first.lsn <= barrier
        {
            assert!(first.end > self.released, "marks are sorted");
            self.released = first.end;
            self.marks.pop_front();
        }
    }

    /// The next released bytes to send, up to the end of their chunk.
    pub fn sendable(&self) -> &[u8] {
        let unsent = &self.chunks.front().map_or(&self.tail[..], |chunk| chunk)[self.front..];
        let allowed = self.released.min(self.held_from.unwrap_or(u64::MAX)) - self.sent;
        &unsent[..unsent.len().min(usize::try_from(allowed).unwrap_or(usize::MAX))]
    }

    /// The position of the next reply in the connection's output.
    pub fn position(&self) -> u64 {
        self.sent + self.unsent_bytes() as u64
    }

    /// Holds all bytes from an unsent `position` on, even if the barrier has released them. `None` lifts the hold.
    pub fn hold_from(&mut self, position: Option<u64>) {
        assert!(
            position.is_none_or(|position| position >= self.sent),
            "a held reply was sent"
        );
        self.held_from = position;
    }

    /// Removes the first `bytes` of [`OutputBuffer::sendable`].
    pub fn sent(&mut self, bytes: usize) {
        self.front += bytes;
        self.sent += bytes as u64;
        assert!(self.sent <= self.released, "only released bytes can be sent");
        if let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.len() == self.front) {
            self.chunks_bytes -= chunk.len();
            self.front = 0;
        }
        if self.is_empty() {
            self.tail.clear();
            self.tail.shrink_to(REUSED_BYTES_MAX);
            self.front = 0;
        }
    }

    /// The lsn of the oldest unreleased reply.
    pub fn waits_for(&self) -> Option<Lsn> {
        self.marks.front().map(|mark| mark.lsn)
    }

    /// Bytes not sent yet, released or not.
    pub fn unsent_bytes(&self) -> usize {
        self.chunks_bytes + self.tail.len() - self.front
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.chunks_bytes + self.tail.capacity() + self.marks.capacity() * size_of::<Mark>()
    }

    /// Whether all replies are sent.
    pub fn is_empty(&self) -> bool {
        self.unsent_bytes() == 0
    }
}
