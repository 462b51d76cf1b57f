//! Message delivery: one queue per client, and batched wake-ups.
//!
//! A publisher pushes a message to each subscriber's [`PubSubQueue`]. The subscriber's own task drains the queue into
//! its [`OutputBuffer`] between two commands, so messages and replies have one order. A message carries an lsn and
//! waits for the barrier like a reply.
//!
//! Queues share the bytes of a message. Each subscriber is still charged in full, because all may copy it at the same
//! time.
//!
//! Waking a thousand subscribers at once would put a thousand system calls ahead of every other client. The
//! [`WakeList`] therefore releases them 32 at a time. A publisher continues after its subscribers are woken.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

use idem_protocol::lsn::Lsn;

use super::OutputBuffer;

/// Overhead per message: one slot in a queue that grows by doubling.
const SLOT_BYTES: usize = 2 * size_of::<Delivery>();

/// The capacity that an empty queue keeps.
const SLOTS_KEPT: usize = 32;

/// One drain stops after about this many bytes, so that other clients can run.
const DRAIN_BYTES_MAX: usize = 256 << 10;

/// Subscribers woken per batch. Their system calls take a fraction of a millisecond in total.
const WAKE_BATCH: usize = 32;

#[derive(Debug)]
struct Delivery {
    /// The message, encoded in the subscriber's protocol.
    frame: Rc<[u8]>,
    /// The message waits until the barrier reaches this lsn.
    lsn: Lsn,
}

/// The messages for one client that are not in its output buffer yet.
#[derive(Debug, Default)]
pub struct PubSubQueue {
    waiting: RefCell<VecDeque<Delivery>>,
    bytes: Cell<usize>,
}

/// The reason why [`PubSubQueue::drain`] stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drained {
    /// The queue is empty.
    All,
    /// The output buffer must be sent first.
    Full,
    /// Other clients should run first.
    Yield,
}

impl PubSubQueue {
    /// The bytes charged for a queued message.
    pub fn cost(frame_bytes: usize) -> usize {
        frame_bytes + SLOT_BYTES
    }

    /// Appends a message that waits for `lsn`.
    pub fn push(&self, frame: &Rc<[u8]>, lsn: Lsn) {
        self.bytes.set(self.bytes.get() + PubSubQueue::cost(frame.len()));
        self.waiting.borrow_mut().push_back(Delivery {
            frame: Rc::clone(frame),
            lsn,
        });
    }

    /// Whether no message is queued.
    pub fn is_empty(&self) -> bool {
        self.bytes.get() == 0
    }

    /// The bytes charged for all queued messages.
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Drops all messages of a client that is being disconnected.
    pub fn clear(&self) {
        self.bytes.set(0);
        *self.waiting.borrow_mut() = VecDeque::new();
    }

    /// Moves messages to `output` while it has at most `unsent_bytes_max` unsent bytes.
    pub fn drain(&self, output: &mut OutputBuffer, unsent_bytes_max: usize) -> Drained {
        let mut waiting = self.waiting.borrow_mut();
        let mut drained = 0;
        loop {
            if waiting.is_empty() {
                waiting.shrink_to(SLOTS_KEPT);
                return Drained::All;
            }
            if output.unsent_bytes() > unsent_bytes_max {
                return Drained::Full;
            }
            if drained > DRAIN_BYTES_MAX {
                return Drained::Yield;
            }
            let Some(Delivery { frame, lsn }) = waiting.pop_front() else {
                return Drained::All;
            };
            output.buffer().extend_from_slice(&frame);
            output.mark(lsn);
            drained += frame.len();
            self.bytes.set(self.bytes.get() - PubSubQueue::cost(frame.len()));
        }
    }
}

/// The ids of subscribers with new messages, in wake-up order.
#[derive(Debug, Default)]
pub(super) struct WakeList {
    ids: VecDeque<u64>,
    /// The number of ids removed since startup.
    woken: u64,
}

impl WakeList {
    /// Schedules a wake-up.
    pub(super) fn push(&mut self, id: u64) {
        self.ids.push_back(id);
    }

    /// The position after all wake-ups scheduled so far.
    pub(super) fn end(&self) -> u64 {
        self.woken + self.ids.len() as u64
    }

    /// The position after all wake-ups that are done.
    pub(super) fn woken(&self) -> u64 {
        self.woken
    }

    /// Calls `wake` for the next batch. Returns true if more wake-ups remain.
    pub(super) fn wake_batch(&mut self, wake: impl FnMut(u64)) -> bool {
        let count = self.ids.len().min(WAKE_BATCH);
        self.woken += count as u64;
        self.ids.drain(..count).for_each(wake);
        !self.ids.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::{DRAIN_BYTES_MAX, Drained, PubSubQueue};
    use crate::clients::OutputBuffer;
    use idem_protocol::lsn::Lsn;
    use std::rc::Rc;

    fn frame(bytes: &[u8]) -> Rc<[u8]> {
        Rc::from(bytes)
    }

    #[test]
    fn messages_keep_their_order_and_wait_for_the_barrier() {
        let (queue, mut output) = (PubSubQueue::default(), OutputBuffer::default());
        queue.push(&frame(b"first"), Lsn::new(10));
        queue.push(&frame(b"second"), Lsn::ZERO);
        assert_eq!(queue.bytes(), PubSubQueue::cost(5) + PubSubQueue::cost(6));
        assert_eq!(queue.drain(&mut output, 1000), Drained::All);
        assert!(queue.is_empty());
        output.buffer().extend_from_slice(b"reply");
        output.mark(Lsn::ZERO);
        output.release(Lsn::new(9));
        assert_eq!(output.sendable(), b"");
        assert_eq!(output.waits_for(), Some(Lsn::new(10)));
        output.release(Lsn::new(10));
        assert_eq!(output.sendable(), b"firstsecondreply");
    }

    /// The output buffer exceeds the limit by at most one message.
    #[test]
    fn drain_stops_when_the_output_buffer_is_full() {
        let (queue, mut output) = (PubSubQueue::default(), OutputBuffer::default());
        for _ in 0..10 {
            queue.push(&frame(&[7; 100]), Lsn::ZERO);
        }
        assert_eq!(queue.drain(&mut output, 250), Drained::Full);
        assert_eq!(output.unsent_bytes(), 300);
        assert_eq!(queue.bytes(), 7 * PubSubQueue::cost(100));
        assert_eq!(queue.drain(&mut output, 250), Drained::Full);
        output.release(Lsn::ZERO);
        output.sent(300);
        assert_eq!(queue.drain(&mut output, 10_000), Drained::All);
        assert_eq!((output.unsent_bytes(), queue.bytes()), (700, 0));
    }

    #[test]
    fn drain_yields_after_its_byte_budget() {
        let (queue, mut output) = (PubSubQueue::default(), OutputBuffer::default());
        let large = frame(&vec![0; DRAIN_BYTES_MAX]);
        for _ in 0..3 {
            queue.push(&large, Lsn::ZERO);
        }
        assert_eq!(queue.drain(&mut output, usize::MAX), Drained::Yield);
        assert_eq!(queue.bytes(), PubSubQueue::cost(large.len()));
        queue.clear();
        assert!(queue.is_empty());
        assert_eq!(queue.drain(&mut output, usize::MAX), Drained::All);
        assert_eq!(output.unsent_bytes(), 2 * large.len());
    }
}
