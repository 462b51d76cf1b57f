//! The messages of the replication link. Fields are encoded in declaration order.

use crate::results::FileId;
use crate::{ClusterId, Epoch, HistoryEntry, Lsn, NodeId, UnixMs};

/// The purpose of a link. The numbers are the bytes in a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum LinkKind {
    /// A node copies the log.
    Replica = 0,
    /// A tool reads the log. The primary never waits for its acknowledgements.
    Observer = 1,
    /// A cluster node exchanges [`Message::Cluster`] with another one.
    Voter = 2,
    /// A node asks another one for one result file.
    Repair = 3,
    /// A node of a shard exchanges [`ShardMessage`](crate::shard::ShardMessage)s with another one.
    Shard = 4,
    /// A replica that has been ahead of a primary. It takes the log only if its last record is found there, and takes no copy.
    AheadReplica = 5,
}

/// One entry of the epoch history in a [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HelloEpoch {
    /// The epoch.
    pub epoch: Epoch,
    /// The lsn of its EpochStart record.
    pub first_lsn: Lsn,
    /// See [`HistoryEntry::is_recovery`].
    pub is_recovery: bool,
}

impl From<&HistoryEntry> for HelloEpoch {
    fn from(entry: &HistoryEntry) -> HelloEpoch {
        HelloEpoch {
            epoch: entry.epoch,
            first_lsn: entry.first_lsn,
            is_recovery: entry.is_recovery,
        }
    }
}

/// Identifies the sender and its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The sender's node id.
    pub node: NodeId,
    /// The sender's cluster id.
    pub cluster: ClusterId,
    /// The address that the sender announces. A cluster node appends `,HOST:PORT` per voter for a peer outside the cluster.
    pub address: String,
    /// The purpose of the link.
    pub kind: LinkKind,
    /// The format version that the sender writes, which is also the newest that it reads.
    pub format: u32,
    /// The epochs of the sender's log.
    pub history: Vec<HelloEpoch>,
    /// The end of the sender's durable log.
    pub durable: Lsn,
    /// The CRC of the record that ends at `durable`.
    pub durable_crc: u32,
    /// The [ancestors](crate::control::Control::ancestors) of the sender's log.
    pub ancestors: Vec<ClusterId>,
}

/// One message. Payloads borrow from the input buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// Type 1: the first message in each direction.
    Hello(Hello),
    /// Type 2: the replica's log is a prefix of the primary's log.
    Continue {
        /// The position at which the stream resumes.
        lsn: Lsn,
    },
    /// Type 3: the replica needs a full resynchronization.
    FullResync {
        /// An explanation for the operator.
        reason: String,
    },
    /// Type 4: a snapshot file follows.
    Snapshot {
        /// The file size in bytes.
        size: u64,
        /// The snapshot's start lsn.
        start: Lsn,
    },
    /// Type 5: the sender rejects the link.
    Refuse {
        /// A machine-readable reason.
        code: u8,
        /// An explanation for the operator.
        text: String,
        /// The primary's address, or empty if it is unknown.
        primary_address: String,
    },
    /// Type 6: a range of the record stream.
    LogData {
        /// The primary's epoch.
        epoch: Epoch,
        /// The position of the first byte.
        first: Lsn,
        /// At most 1 MiB. A record can span several messages.
        bytes: &'a [u8],
    },
    /// Type 7: the primary sends this every 100 ms, and when a reply needs the epoch confirmed.
    Heartbeat {
        /// The primary's epoch.
        epoch: Epoch,
        /// The primary's read index. It increases with every heartbeat.
        read_index: u64,
        /// The primary's clock.
        time: UnixMs,
        /// The end of the log data sent so far.
        sent: Lsn,
    },
    /// Type 8: the replica's progress.
    Ack {
        /// The epoch that the positions belong to.
        epoch: Epoch,
        /// The read index that the replica confirms.
        read_index: u64,
        /// The end of the received data.
        received: Lsn,
        /// The end of the synced data.
        durable: Lsn,
        /// The end of the data applied to the keyspace.
        applied: Lsn,
    },
    /// Type 9: an opaque message of the consensus library.
    Cluster(&'a [u8]),
    /// Type 10: the replica asks for a result file that the snapshot lists. `None` asks for the log instead.
    WantFile(Option<FileId>),
    /// Type 11: a result file follows.
    ResultFile {
        /// The file that the replica has asked for.
        id: FileId,
        /// The number of bytes that follow. It is below the listed length if the sender has lost the rest.
        size: u64,
    },
    /// Type 12: whether the replica's disk is nearly full. A link begins with false, and the replica reports each change.
    LacksSpace(bool),
    /// Type 13, from format 7 on: the primary tells a replica whether it [counts](crate::control::Control::is_counted).
    Counted(bool),
}
