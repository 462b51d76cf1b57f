//! The server's implementation of the engine's [`Log`] trait.

use idem_engine::{Log, Reservation};
use idem_protocol::lsn::Lsn;
use idem_protocol::time::UnixMs;
use idem_protocol::wal::{RawRecord, Record};
use idem_wal::batch::{Batch, Group, NotReserved};

use super::space::Space;

/// Maximum closed groups that wait for the wal thread. This bounds the records that exist only in memory.
const CLOSED_GROUPS_MAX: usize = 64;
/// Maximum bytes in closed groups: about one full group.
const CLOSED_BYTES_MAX: usize = 8 << 20;

/// The appending side of a shard's log.
pub struct ShardLog {
    /// The open commit group.
    pub batch: Batch,
    /// The state of spare segment allocation.
    pub space: Space,
    /// Groups that were closed early and are not submitted yet.
    pub closed: Vec<Group>,
}

impl ShardLog {
    /// Whether there is a group to submit.
    pub fn has_group(&self) -> bool {
        !self.batch.is_empty() || !self.closed.is_empty()
    }
}

impl Log for ShardLog {
    fn reserve(&mut self, record_bytes: u64) -> Reservation {
        if self.space.is_stalled() {
            // Free space in the segment is useless while writes fail.
            return Reservation::NoSpace;
        }
        match self.batch.reserve(record_bytes) {
            Ok(()) => Reservation::Granted,
            Err(NotReserved::GroupFull) => Reservation::Wait,
            Err(NotReserved::NeedsSpare { bytes }) => self.space.need(bytes),
        }
    }

    fn close_group(&mut self) -> bool {
        let closed: usize = self.closed.iter().map(|group| group.bytes.len()).sum();
        if self.closed.len() >= CLOSED_GROUPS_MAX || closed >= CLOSED_BYTES_MAX {
            return self.batch.is_empty();
        }
        self.closed.extend(self.batch.take(Vec::new()));
        true
    }

    fn append(&mut self, time: UnixMs, db: u8, record: &Record<'_>) -> Lsn {
        self.batch.append(time, db, record)
    }

    fn append_raw(&mut self, raw: &RawRecord<'_>, _: &Record<'_>) -> Lsn {
        self.batch.append_raw(raw)
    }

    fn appended(&self) -> Lsn {
        self.batch.appended()
    }

    fn can_write(&self) -> bool {
        !self.space.is_stalled()
    }
}
