//! Sends the log from memory, on the thread that produces it. No call blocks.
//!
//! A link's thread lends its socket once the replica is current. It takes the socket back when the replica needs the disk.

use std::collections::VecDeque;
use std::time::Instant;

use idem_link::feeder::{CHUNK_BYTES, Feeder};
use idem_link::{LinkError, Progress};
use idem_protocol::wal::FRAME_HEADER_BYTES;
use idem_protocol::{Lsn, UnixMs};
use idem_wal::batch::{GROUP_BYTES_MAX, Group};

use crate::link::Link;

/// A group is dropped once this much log follows it.
const BACKLOG_BYTES: u64 = 2 << 20;

/// The records of the newest groups. The local disk may not have them yet.
#[derive(Debug, Default)]
pub struct Backlog {
    groups: VecDeque<(Lsn, Vec<u8>)>,
    end: Lsn,
}

impl Backlog {
    /// Adds a group that follows all earlier ones.
    pub fn push(&mut self, group: &Group) {
        let is_old = |(first, records): &mut (Lsn, Vec<u8>)| {
            first.plus(records.len() as u64 + BACKLOG_BYTES) <= group.first
        };
        while self.groups.pop_front_if(is_old).is_some() {}
        let bytes = group.end.bytes_since(group.first);
        // Copying an oversized group would pause the clients, so the links read it from the disk.
        if let (..=GROUP_BYTES_MAX, Ok(bytes)) = (bytes, usize::try_from(bytes)) {
            self.groups
                .push_back((group.first, group.bytes[FRAME_HEADER_BYTES..][..bytes].to_vec()));
        }
        self.end = group.end;
    }

    /// The end of the newest group.
    pub fn end(&self) -> Lsn {
        self.end
    }

    /// The start of the group that contains `lsn`, and its next chunk from `lsn` on.
    fn chunk(&self, lsn: Lsn) -> Option<(Lsn, &[u8])> {
        let (first, records) = &self.groups[self
            .groups
            .partition_point(|(first, _)| *first <= lsn)
            .checked_sub(1)?];
        let rest = records.get(usize::try_from(lsn.bytes_since(*first)).ok()?..)?;
        Some((*first, rest.chunks(CHUNK_BYTES).next()?))
    }
}

/// A link from a cluster's primary to a current replica.
pub struct DirectSender {
    /// The socket.
    pub link: Link,
    pub(crate) feeder: Feeder,
    pub(crate) began: Instant,
    /// The start of a record, at most one group before the next byte to send.
    pub(crate) boundary: Lsn,
}

impl DirectSender {
    /// Sends the newest heartbeat and the unsent records, as far as the socket accepts them. Returns false if the backlog
    /// lacks the next record.
    pub fn send(&mut self, backlog: &Backlog, time: UnixMs) -> Result<bool, LinkError> {
        while self.link.flush()? {
            if let Some(heartbeat) = self.feeder.send_read_index(self.link.handle.read_index(), time) {
                self.link.queue(&heartbeat);
            }
            let sent = self.feeder.sent();
            let is_current = sent >= backlog.end;
            let Some((first, chunk)) = (!is_current).then(|| backlog.chunk(sent)).flatten() else {
                self.link.flush()?;
                return Ok(is_current);
            };
            self.boundary = first;
            self.link.queue(&self.feeder.data(chunk));
        }
        Ok(true)
    }

    /// Returns the newest ack that has arrived.
    pub fn receive(&mut self) -> Result<Option<Progress>, LinkError> {
        let (now, mut newest) = (self.began.elapsed(), None);
        // A process that was suspended first reads what has arrived.
        self.link.is_readable |= self.feeder.check_timeout(now).is_err();
        self.link.read_ready()?;
        while let Some(message) = self.link.next_message()? {
            newest = Some(self.feeder.receive(&message, now)?);
        }
        self.feeder.check_timeout(now).map(|()| newest)
    }
}
