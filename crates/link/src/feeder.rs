//! The primary's side of a link, as a state machine without I/O.
//!
//! Log bytes and the replica's messages go in. Messages and the replica's progress come out. The caller passes the
//! time, measured from any fixed start.

use std::time::Duration;

use idem_protocol::repl::Message;
use idem_protocol::{Address, Epoch, Lsn, UnixMs};

use crate::error::{LinkError, sanitize};
use crate::progress::Progress;

/// The interval between heartbeats, and between acks on an idle link.
pub const HEARTBEAT_EVERY: Duration = Duration::from_millis(100);

/// The primary drops a replica that makes no progress for this long.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The role of the node that accepted a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceRole {
    /// A primary that serves an observer, or a replica that is no node of its cluster. The sender times the heartbeats.
    Primary,
    /// A cluster's primary that serves one of its nodes. Each new read index causes a heartbeat.
    ClusterPrimary,
    /// A replica, with its primary if that is known. The sender refuses the link.
    Replica(Option<Address>),
}

/// The stream to one replica.
#[derive(Debug)]
pub struct Feeder {
    epoch: Epoch,
    start: Lsn,
    sent: Lsn,
    received: Lsn,
    read_index: u64,
    heartbeat_at: Duration,
    progress_at: Duration,
}

impl Feeder {
    /// Begins a stream at `start`, in the primary's `epoch`.
    pub fn new(epoch: Epoch, start: Lsn, now: Duration) -> Feeder {
        Feeder {
            epoch,
            start,
            sent: start,
            received: start,
            read_index: 0,
            heartbeat_at: now,
            progress_at: now,
        }
    }

    /// The end of the bytes that [`Feeder::data`] has wrapped.
    pub fn sent(&self) -> Lsn {
        self.sent
    }

    /// Wraps the next bytes of the log, at most 1 MiB.
    pub fn data<'a>(&mut self, bytes: &'a [u8]) -> Message<'a> {
        let first = self.sent;
        self.sent = first.plus(bytes.len() as u64);
        Message::LogData {
            epoch: self.epoch,
            first,
            bytes,
        }
    }

    /// Returns a heartbeat with the primary's `time`, if one is due.
    pub fn heartbeat(&mut self, now: Duration, time: UnixMs) -> Option<Message<'static>> {
        if now < self.heartbeat_at {
            return None;
        }
        self.heartbeat_at = now + HEARTBEAT_EVERY;
        self.send_read_index(self.read_index + 1, time)
    }

    /// Returns the heartbeat of `read_index`, unless it was sent. A cluster's primary calls this instead of [`Feeder::heartbeat`].
    pub fn send_read_index(&mut self, read_index: u64, time: UnixMs) -> Option<Message<'static>> {
        if read_index <= self.read_index {
            return None;
        }
        self.read_index = read_index;
        Some(Message::Heartbeat {
            epoch: self.epoch,
            read_index: self.read_index,
            time,
            sent: self.sent,
        })
    }

    /// The time at which [`Feeder::heartbeat`] returns the next one.
    pub fn heartbeat_at(&self) -> Duration {
        self.heartbeat_at
    }

    /// Handles an ack and returns the replica's progress.
    ///
    /// # Errors
    /// Any other message, an ack of another epoch, or an ack of bytes that were never sent.
    pub fn receive(&mut self, message: &Message<'_>, now: Duration) -> Result<Progress, LinkError> {
        let (epoch, read_index, received, durable) = match *message {
            Message::Ack {
                epoch,
                read_index,
                received,
                durable,
                ..
            } => (epoch, read_index, received, durable),
            Message::Refuse { ref text, .. } => return Err(LinkError::Refused(sanitize(text))),
            _ => return Err(LinkError::unexpected_message()),
        };
        let is_possible = durable <= received && received <= self.sent;
        if epoch != self.epoch || !is_possible {
            return Err(LinkError::Protocol(format!(
                "the ack (epoch {epoch}, received {received}, durable {durable}) does not match the stream (epoch {}, sent {})",
                self.epoch, self.sent
            )));
        }
        let has_advanced = received > self.received;
        let has_everything = received == self.sent;
        let still_loads_snapshot = received < self.start;
        if has_advanced || has_everything || still_loads_snapshot {
            self.progress_at = now;
        }
        self.received = self.received.max(received);
        // A read index that was never sent must not confirm later replies.
        Ok(Progress {
            lsn: durable,
            read_index: read_index.min(self.read_index),
        })
    }

    /// Fails if the replica has been silent, or has accepted none of the pending bytes, for [`TIMEOUT`].
    pub fn check_timeout(&self, now: Duration) -> Result<(), LinkError> {
        if now >= self.progress_at + TIMEOUT {
            return Err(LinkError::timeout("the replica accepted no data for 30 seconds"));
        }
        Ok(())
    }
}
