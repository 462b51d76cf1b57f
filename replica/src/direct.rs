//! Sends the log from memory, on the thread that produces it. No call blocks.
//!
//! A link's thread lends its socket once the replica is current. It takes the socket back when the replica needs the disk.

use std::io;
use std::time::{Duration, Instant};

use idem_link::feeder::HEARTBEAT_EVERY;
use idem_link::{LinkError, LinkEvent};
use idem_protocol::UnixMs;
use idem_protocol::repl::Message;
use idem_wal::storage::DiskStorage;

use crate::backlog::Backlog;
use crate::link::Link;
use crate::log_stream::{LogStream, WaitsFor};

/// A link from a primary to a current replica.
pub struct DirectSender {
    /// The socket.
    pub link: Link,
    pub(crate) stream: LogStream<DiskStorage>,
    pub(crate) began: Instant,
    /// The time since `began` of the last read from the socket.
    pub(crate) read_at: Duration,
}

impl DirectSender {
    /// Sends a heartbeat if one is due, and the unsent records, as far as the socket accepts them.
    pub fn send(&mut self, backlog: &Backlog, time: UnixMs) -> io::Result<WaitsFor> {
        let (position, now) = (self.link.handle.send_limit(), self.began.elapsed());
        let is_counted = self.link.handle.is_counted();
        self.stream.queue_counted(&mut self.link, is_counted);
        self.stream
            .send_from_backlog(&mut self.link, backlog, position, now, time)
    }

    /// The time at which [`DirectSender::send`] must run, even if there is no new record.
    pub fn heartbeat_at(&self) -> Option<Instant> {
        self.stream.heartbeat_at().map(|at| self.began + at)
    }

    /// Reports the replica's messages that have arrived. Of several acks, it reports only the newest.
    pub fn receive(&mut self, mut report: impl FnMut(LinkEvent)) -> Result<(), LinkError> {
        let now = self.began.elapsed();
        // After a stall of this process, the owner's timers are due before it has polled the socket. Without the acks that
        // wait there, the owner would conclude that the replica has fallen silent.
        if self.link.is_readable || now >= self.read_at + HEARTBEAT_EVERY {
            (self.link.is_readable, self.read_at) = (true, now);
        }
        self.link.read_ready()?;
        let mut newest = None;
        while let Some(message) = self.link.next_message()? {
            match message {
                Message::LacksSpace(lacks_space) => report(LinkEvent::LacksSpace(lacks_space)),
                message => newest = Some(self.stream.receive(&message, now)?),
            }
        }
        if let Some(progress) = newest {
            report(LinkEvent::Acknowledged(progress));
        }
        self.stream.check_timeout(now)
    }
}
