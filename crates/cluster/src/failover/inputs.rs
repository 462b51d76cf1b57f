//! The local inputs of a cluster node's decisions.

use std::time::Duration;

use idem_protocol::Lsn;

/// The failure detection times. `member` must be below `failover`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    /// `member-timeout-ms`: a member or the local disk is late after this time.
    pub member: Duration,
    /// `failover-timeout-ms`: a member replaces a primary that is silent for this time.
    pub failover: Duration,
    /// `member-lag-ms`: an ack lags if it takes twice as long as the fastest one, plus this. Zero turns the comparison off.
    pub lag: Duration,
    /// `member-rejoin-ms`: a slow or late node must keep up for this time after its first removal.
    pub rejoin: Duration,
}

impl Timeouts {
    /// Takes the values of the four options.
    pub const fn from_millis(member: u64, failover: u64, lag: u64, rejoin: u64) -> Timeouts {
        Timeouts {
            member: Duration::from_millis(member),
            failover: Duration::from_millis(failover),
            lag: Duration::from_millis(lag),
            rejoin: Duration::from_millis(rejoin),
        }
    }

    /// A node whose acks take less than this is far from late.
    pub(super) fn prompt(self) -> Duration {
        self.member / 2
    }
}

/// The local log. `synced <= written <= appended`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The number of its last epoch.
    pub epoch: u64,
    /// The end of the records in memory.
    pub appended: Lsn,
    /// The end of the records that the primary can send. It includes the groups that the wal thread is still writing.
    pub written: Lsn,
    /// The end of the records on disk.
    pub synced: Lsn,
    /// The node cannot append: its log fails or has no room, or the node has stopped reading from its primary.
    pub is_unwritable: bool,
    /// The store's level is `Space::NoSpare` or worse. A failed write of a result file causes that too.
    pub lacks_space: bool,
    /// On a shard: the end of the log up to which the disk has room for an import.
    pub import_limit: Option<Lsn>,
    /// The node waits for a Seal, to replace a damaged file or to start a snapshot.
    pub needs_seal: bool,
    /// A replica could need records that are damaged on this disk.
    pub is_damaged: bool,
    /// A damaged file is not replaced yet. The node stays fit to be the primary.
    pub is_repairing: bool,
}
