//! A connection's encoded replies, each with the lsn that it depends on.
//!
//! ```text
//!   sent │ released │ waiting for the barrier │ being written by the node
//!        └ front    └ released                └ marked
//! ```
//!
//! A reply is sent only after the barrier has reached its lsn **and** all earlier replies are sent. Each mark therefore
//! stores the highest lsn so far, which keeps the marks sorted. Errors and misses follow the same rule.

use std::collections::VecDeque;

use idem_protocol::lsn::Lsn;

/// An emptied buffer keeps at most this much memory for the next replies.
const KEPT_BYTES_MAX: usize = 16 << 10;

/// Sent bytes are not compacted away below this size, because moving the rest costs time.
const DEAD_BYTES_MAX: usize = 64 << 10;

/// End of the replies that depend on `lsn` and nothing later.
#[derive(Clone, Copy, Debug)]
struct Mark {
    /// Index into the buffer.
    end: usize,
    lsn: Lsn,
}

/// The unsent replies of one connection. Its indices satisfy `front ≤ released ≤ marked ≤ buffer.len()`.
#[derive(Debug, Default)]
pub struct OutputBuffer {
    buffer: Vec<u8>,
    front: usize,
    released: usize,
    marked: usize,
    /// Sorted by `end` and by `lsn`; all ends lie above `released`.
    marks: VecDeque<Mark>,
    /// Largest lsn that any reply so far depends on.
    highest: Lsn,
    /// The number of bytes sent on this connection.
    sent_total: u64,
    /// See [`OutputBuffer::hold_from`].
    held_from: Option<u64>,
}

impl OutputBuffer {
    /// The buffer for the next reply. The caller may only append, and must call [`OutputBuffer::mark`] afterwards.
    pub fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Marks the bytes appended since the last mark as depending on `lsn`.
    pub fn mark(&mut self, lsn: Lsn) {
        assert!(
            self.marked <= self.buffer.len(),
            "replies already marked were removed"
        );
        // A suppressed reply (CLIENT REPLY OFF) counts too, because a later reply may imply its result.
        self.highest = self.highest.max(lsn);
        if self.marked == self.buffer.len() {
            return;
        }
        self.marked = self.buffer.len();
        match self.marks.back_mut() {
            Some(last) if last.lsn == self.highest => last.end = self.marked,
            _ => self.marks.push_back(Mark {
                end: self.marked,
                lsn: self.highest,
            }),
        }
    }

    /// The highest lsn that any reply on this connection has depended on.
    pub fn highest(&self) -> Lsn {
        self.highest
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

    /// The released bytes that are not sent yet.
    pub fn sendable(&self) -> &[u8] {
        let released = &self.buffer[self.front..self.released];
        let allowed = self
            .held_from
            .and_then(|position| usize::try_from(position - self.sent_total).ok());
        &released[..released.len().min(allowed.unwrap_or(usize::MAX))]
    }

    /// The position of the next reply in the connection's output.
    pub fn position(&self) -> u64 {
        self.sent_total + self.unsent_bytes() as u64
    }

    /// Holds all bytes from an unsent `position` on, even if the barrier has released them. `None` lifts the hold.
    pub fn hold_from(&mut self, position: Option<u64>) {
        assert!(
            position.is_none_or(|position| position >= self.sent_total),
            "a held reply was sent"
        );
        self.held_from = position;
    }

    /// Removes the first `bytes` of [`OutputBuffer::sendable`].
    pub fn sent(&mut self, bytes: usize) {
        self.front += bytes;
        self.sent_total += bytes as u64;
        assert!(self.front <= self.released, "only released bytes can be sent");
        if self.front == self.buffer.len() {
            self.buffer.clear();
            self.buffer.shrink_to(KEPT_BYTES_MAX);
            (self.front, self.released, self.marked) = (0, 0, 0);
        } else if self.front >= DEAD_BYTES_MAX && self.front >= self.buffer.len() / 2 {
            let dead = self.front;
            self.buffer.drain(..dead);
            (self.front, self.released, self.marked) = (0, self.released - dead, self.marked - dead);
            for mark in &mut self.marks {
                mark.end -= dead;
            }
        }
    }

    /// The lsn of the oldest unreleased reply.
    pub fn waits_for(&self) -> Option<Lsn> {
        self.marks.front().map(|mark| mark.lsn)
    }

    /// Bytes not sent yet, released or not.
    pub fn unsent_bytes(&self) -> usize {
        self.buffer.len() - self.front
    }

    /// Allocated bytes.
    pub fn memory_bytes(&self) -> usize {
        self.buffer.capacity() + self.marks.capacity() * size_of::<Mark>()
    }

    /// Whether all replies are sent.
    pub fn is_empty(&self) -> bool {
        self.unsent_bytes() == 0
    }
}
