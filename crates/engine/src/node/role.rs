//! The node's role in replication. A replica appends only the records of its primary.

use idem_protocol::horizon::{HorizonCause, Loss};
use idem_protocol::wal::{BodyError, EpochReason, RawRecord, Record};
use idem_protocol::{Epoch, Lsn, NodeId, UnixMs};

use super::Node;
use crate::log::{Log, Reservation};
use crate::space::{Verdict, Write};

pub(super) const READ_ONLY: &str = "READONLY You can't write against a read only replica.";

/// The reason why a record from the primary was not appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotReplicated {
    /// The log has no room, or the result files are behind. Retry after the next event.
    Later,
    /// The record does not start at the end of the log, or its time is before the log time.
    OutOfOrder,
    /// The body does not match its opcode.
    Malformed(BodyError),
}

impl NotReplicated {
    /// Converts the result of [`Node::replicate`] for a caller that retries after `Later`. True means appended.
    ///
    /// # Errors
    /// The reason why the record is invalid.
    pub fn check(result: Result<Lsn, NotReplicated>) -> Result<bool, String> {
        match result {
            Ok(_) => Ok(true),
            Err(NotReplicated::Later) => Ok(false),
            Err(NotReplicated::OutOfOrder) => Err("its lsn or time does not continue the log".to_owned()),
            Err(NotReplicated::Malformed(error)) => Err(error.to_string()),
        }
    }
}

impl Node {
    /// Whether the node rejects writes and reads at the log time.
    pub fn is_replica(&self) -> bool {
        self.is_replica
    }

    /// Stops appending the node's own records.
    ///
    /// The barrier no longer waits for other nodes. The caller must first drop the replies that it has not released.
    pub fn demote(&mut self) {
        self.is_replica = true;
        self.barrier.set_replicated(Lsn::MAX);
    }

    /// Begins `epoch` and accepts writes. Returns false, and changes nothing, if the log has no room for the EpochStart.
    ///
    /// `horizon_due` names an event after which the log may lack acknowledged records.
    pub fn promote<L: Log>(
        &mut self,
        epoch: Epoch,
        node: NodeId,
        horizon_due: Option<HorizonCause>,
        now: UnixMs,
        log: &mut L,
    ) -> bool {
        assert!(epoch.number >= self.epoch.number, "epoch numbers never decrease");
        let record = Record::EpochStart {
            epoch,
            node,
            previous: self.epoch,
            reason: EpochReason::Promotion,
            horizon: Loss::of_epoch(horizon_due, self.appended(), self.log_time()),
        };
        if !log.close_group() || log.reserve(Write::Essential, record.encoded_len()) != Reservation::Granted {
            return false;
        }
        self.is_replica = false;
        self.commit(log, now.max(self.log_time()), 0, &record);
        true
    }

    /// Makes every later reply about data wait for [`Node::set_replicated`]. A cluster's primary calls this right after
    /// [`Node::promote`].
    pub fn await_members(&mut self) {
        self.barrier.await_members();
    }

    /// Makes every later reply about data wait for [`Node::set_replicated`], also if the data is old.
    pub fn await_replicas(&mut self) {
        self.barrier.await_replicas();
    }

    /// Raises the lsn that the awaited members or replicas have synced. The maximum ends the wait for them.
    pub fn set_replicated(&mut self, lsn: Lsn) {
        assert!(
            lsn <= self.appended() || lsn == Lsn::MAX,
            "no other node can be ahead of the primary"
        );
        self.barrier.set_replicated(lsn);
    }

    /// Tells a primary whether replicas follow it. They see an expiry only through the log time, so ticks then advance
    /// that time sooner.
    pub fn set_has_replicas(&mut self, has_replicas: bool) {
        self.has_replicas = has_replicas;
    }

    /// Appends and applies a record from the primary, and returns its end lsn. [`RawRecord::parse`] has checked the CRC.
    /// The limits for memory, values and databases do not apply.
    ///
    /// # Errors
    /// Nothing has changed.
    pub fn replicate<L: Log>(&mut self, raw: &RawRecord<'_>, log: &mut L) -> Result<Lsn, NotReplicated> {
        assert!(self.is_replica, "a primary accepts no records from another node");
        if raw.lsn != self.appended() || raw.time < self.log_time() {
            return Err(NotReplicated::OutOfOrder);
        }
        let record = raw.decode().map_err(NotReplicated::Malformed)?;
        if self.files_verdict(Write::Replicated) != Verdict::Run {
            return Err(NotReplicated::Later);
        }
        if log.reserve(Write::Replicated, raw.bytes.len() as u64) != Reservation::Granted {
            return Err(NotReplicated::Later);
        }
        let end = log.append_raw(raw, &record);
        self.note_appended(end, raw.time, raw.db, &record);
        self.keyspace.apply(raw.lsn, raw.time, raw.db, &record);
        Ok(end)
    }
}
