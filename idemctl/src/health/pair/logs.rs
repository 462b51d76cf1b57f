//! Compares the logs of two servers by their INFO.
//!
//! A log is a series of epochs, and two logs are equal up to the end of the last epoch that both have. INFO lists only the recent
//! epochs, so a comparison can fail. Each answer then errs towards a merge, which costs time but loses nothing.

use idem_protocol::wal::{EpochReason, Record};
use idem_protocol::{Epoch, Lsn, NodeId};
use idem_tool_client::survey::{Info, Node};

use super::steps::OldLog;

/// A server that has answered, and has loaded its log.
#[derive(Clone, Copy)]
pub(super) struct Server<'a> {
    pub(super) address: &'a str,
    pub(super) info: &'a Info,
}

impl<'a> Server<'a> {
    pub(super) fn new((node, info): (&'a Node, &'a Info)) -> Server<'a> {
        let address = &node.address;
        Server { address, info }
    }

    /// Whether this replica has found that a primary of its own deployment lacks some of its records.
    pub(super) fn is_ahead(self) -> bool {
        self.info.replica_is_ahead == Some(true) && self.info.primary_has_other_log == Some(false)
    }

    /// Whether this primary answers NOREPLICAS.
    pub(super) fn lacks_replicas(self) -> bool {
        self.info.sync_replicas_missing > Some(0)
    }

    /// The recent epochs, the oldest first, each with the lsn of its end.
    fn epochs(self) -> &'a [(Epoch, Lsn)] {
        self.info.wal_epoch_ends.as_deref().unwrap_or_default()
    }

    fn end_of(self, epoch: Epoch) -> Option<Lsn> {
        let found = self.epochs().iter().find(|(own, _)| *own == epoch);
        found.map(|(_, end)| *end)
    }

    /// The epoch of the log's last promotion or planned switch.
    fn last_promotion(self) -> Option<Epoch> {
        self.info.wal_promotions.as_ref()?.first().copied()
    }

    /// Orders servers by their last promotion. Their present epochs do not show which log is old, because each start begins one.
    pub(super) fn promotion_number(self) -> Option<u64> {
        Some(self.last_promotion()?.number)
    }

    /// Whether this log has a promotion that `other` lacks. A log that has the last promotion also has all earlier ones.
    pub(super) fn was_promoted_after(self, other: Server<'_>) -> bool {
        self.last_promotion().is_some_and(|last| {
            other
                .info
                .wal_promotions
                .as_ref()
                .is_some_and(|others| !others.contains(&last))
        })
    }

    /// Whether this primary has had no replica since its promotion, and has not restarted.
    pub(super) fn was_just_promoted(self) -> bool {
        let present = self.epochs().last().map(|(epoch, _)| *epoch);
        present.is_some() && present == self.last_promotion() && self.info.has_had_replica == Some(false)
    }

    /// Whether this log has every record of the replica `other`.
    pub(super) fn contains(self, other: Server<'_>) -> bool {
        let has = |(epoch, end): &(Epoch, Lsn)| self.end_of(*epoch).is_some_and(|own| own >= *end);
        // The epochs do not show that a reverted primary's log differs within one epoch. Only its replicas have seen that.
        (self.is_ahead() || !other.is_ahead()) && other.epochs().last().is_some_and(has)
    }

    /// Whether this primary's log is needed once `other` has replaced it: it may have given clients records that `other` lacks.
    ///
    /// A primary that has only started since the logs parted has not. But one that was reverted with its memory writes other
    /// records into a common epoch, so the log is unneeded only if the primary has left that epoch, and refuses its clients.
    pub(super) fn old_log_beside(self, other: Server<'_>) -> OldLog {
        let has_left = self.beyond(other).is_some_and(|(epochs, _)| epochs > 0);
        match has_left && self.has_only_started_beside(other) && self.lacks_replicas() {
            true => OldLog::Unneeded,
            false => OldLog::Merged,
        }
    }

    /// Whether the log of a server that does not answer is needed beside this primary. The primary may have been replaced or
    /// reverted, or may be the successor of a server that has served alone, and its present replicas prove nothing about that.
    pub(super) fn old_log_of_silent_server(self) -> OldLog {
        match self.info.is_asynchronous() && self.was_just_promoted() {
            true => OldLog::MergedIfIntact,
            false => OldLog::Asked,
        }
    }

    /// Whether this log has nothing that `other` lacks, except the records of its starts.
    pub(super) fn has_only_started_beside(self, other: Server<'_>) -> bool {
        self.beyond(other)
            .is_some_and(|(epochs, bytes)| bytes <= epochs * start_bytes())
    }

    /// The number of epochs and of bytes that this log has after the part that it shares with `other`.
    fn beyond(self, other: Server<'_>) -> Option<(u64, u64)> {
        let (_, end) = self.epochs().last()?;
        (0..)
            .zip(self.epochs().iter().rev())
            .find_map(|(later, (epoch, own_end))| {
                let common_end = other.end_of(*epoch)?.min(*own_end);
                Some((later, end.get().saturating_sub(common_end.get())))
            })
    }
}

/// The length of the one record that an ordinary start writes.
fn start_bytes() -> u64 {
    let record = Record::EpochStart {
        epoch: Epoch::default(),
        node: NodeId::default(),
        previous: Epoch::default(),
        reason: EpochReason::Start,
        horizon: None,
    };
    record.encoded_len()
}
