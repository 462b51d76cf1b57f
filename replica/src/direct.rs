//! Sends the log from memory, on the thread that produces it. No call blocks.
//!
//! A link's thread lends its socket once the replica is current. It takes the socket back when the replica needs the disk.

use std::io;
use std::time::Instant;

use idem_link::{LinkError, Progress};
use idem_protocol::UnixMs;
use idem_wal::storage::DiskStorage;

use crate::backlog::Backlog;
use crate::link::Link;
use crate::log_stream::{LogStream, WaitsFor};

/// A link from a cluster's primary to a current replica.
pub struct DirectSender {
    /// The socket.
    pub link: Link,
    pub(crate) stream: LogStream<DiskStorage>,
    pub(crate) began: Instant,
}

impl DirectSender {
    /// Sends the newest heartbeat and the unsent records, as far as the socket accepts them.
    pub fn send(&mut self, backlog: &Backlog, time: UnixMs) -> io::Result<WaitsFor> {
        let read_index = self.link.handle.read_index();
        self.stream
            .send_from_backlog(&mut self.link, backlog, read_index, time)
    }

    /// Returns the newest ack that has arrived.
    pub fn receive(&mut self) -> Result<Option<Progress>, LinkError> {
        let now = self.began.elapsed();
        // A process that was suspended first reads what has arrived.
        self.link.is_readable |= self.stream.check_timeout(now).is_err();
        self.link.read_ready()?;
        let mut newest = None;
        while let Some(message) = self.link.next_message()? {
            newest = Some(self.stream.receive(&message, now)?);
        }
        self.stream.check_timeout(now)?;
        Ok(newest)
    }
}
