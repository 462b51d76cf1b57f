//! The reasons why a link ends.

use std::io;

use idem_protocol::repl::ReplError;
use idem_protocol::results::FileId;
use idem_protocol::{Address, ClusterId, Epoch, Lsn};
use idem_wal::recovery::OpenError;
use idem_wal::{FatalError, WriteError};

use crate::node_list::NodeList;

/// The reason why a link ended. Each message is one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The connection failed, closed or timed out.
    #[error("{0}")]
    Network(#[from] io::Error),
    /// The peer sent an invalid message or record.
    #[error("protocol error: {0}")]
    Protocol(String),
    /// The peer rejected the link.
    #[error("the other node refused the link: {0}")]
    Refused(String),
    /// The peer rejected the link because it is not a working primary.
    #[error("the other node refused the link: {text}")]
    Redirected {
        /// The node's reason.
        text: String,
        /// The primary, if the node sees one.
        primary: Option<Address>,
        /// The voters of its cluster. The list is empty outside a cluster.
        nodes: NodeList,
    },
    /// The primary has an unrelated log.
    #[error(
        "the primary belongs to cluster {primary}, but this data belongs to cluster {local}. The data is unchanged. \
         Check the primary's address and directory. To use this data, send REPLICAOF NO ONE; to copy that primary, use an empty directory"
    )]
    OtherCluster {
        /// The primary's cluster.
        primary: ClusterId,
        /// The replica's cluster.
        local: ClusterId,
    },
    /// The replica has records that the primary lacks. A primary sends only synced records, so it has lost them.
    #[error(
        "this replica is ahead: its log ends at lsn {end}, and the primary is missing the records from lsn {shared} on"
    )]
    Ahead {
        /// The end of the records that both logs are known to have.
        shared: Lsn,
        /// The end of the replica's log.
        end: Lsn,
    },
    /// The primary's history is bounded, and no longer reaches back to the replica's epoch. The replica is probably only behind.
    #[error(
        "this replica's epoch {0} is older than the primary's history, so the logs cannot be compared. The data is unchanged. \
         To copy that primary, send REPLICAOF with its address"
    )]
    OldEpoch(Epoch),
    /// The other node is not the primary that the cluster's register names.
    #[error("the other node is not the primary of epoch {0}")]
    Fenced(u64),
    /// This node rejected the link.
    #[error("refused: {0}")]
    Rejected(String),
    /// A cluster node must truncate its log before it can follow.
    #[error("the replica's log differs from the primary's log after lsn {0}")]
    Diverged(Lsn),
    /// The primary has found damage in a result file. It repairs the file before it sends a copy.
    #[error("the primary must first repair results/{0}, which is damaged")]
    DamagedResults(FileId),
    /// Neither node has a result file that is live at the end of the copy.
    #[error(
        "the primary is missing results/{0}, so a copy would lose its keys; see \"A file is damaged\" in runbook.md"
    )]
    MissingResults(FileId),
    /// The primary has started from an old copy of a directory.
    #[error(
        "the primary is missing the committed records from lsn {shared} to {committed}, so it has started from an old copy of \
         a directory. The replica keeps its data and stops serving. `walctl merge` copies those records back; see restore.md"
    )]
    Conflict {
        /// The end of the records that both logs have.
        shared: Lsn,
        /// The replica's committed floor.
        committed: Lsn,
    },
    /// Retention has removed the records that the replica needs next.
    #[error(
        "the primary no longer keeps its log at lsn {0}, so the replica needs a full resync. \
         A larger wal-keep-bytes lets a replica fall further behind"
    )]
    FellBehind(Lsn),
    /// A local read or write failed. A later attempt may succeed.
    #[error("{0}")]
    Disk(String),
    /// A sync failed. The process must exit.
    #[error(transparent)]
    Fatal(#[from] FatalError),
    /// The owner has stopped the link.
    #[error("the link was stopped")]
    Stopped,
}

impl LinkError {
    /// The other node was silent for too long.
    pub fn timeout(text: &'static str) -> LinkError {
        io::Error::new(io::ErrorKind::TimedOut, text).into()
    }

    /// The other node sent a valid message at the wrong moment.
    pub fn unexpected_message() -> LinkError {
        LinkError::Protocol("a message arrived out of sequence".to_owned())
    }
}

impl From<ReplError> for LinkError {
    fn from(error: ReplError) -> LinkError {
        LinkError::Protocol(error.to_string())
    }
}

impl From<WriteError> for LinkError {
    fn from(error: WriteError) -> LinkError {
        match error {
            WriteError::Retry(error) => LinkError::Disk(format!("cannot write the copy: {error}")),
            WriteError::Fatal(error) => error.into(),
        }
    }
}

impl From<OpenError> for LinkError {
    fn from(error: OpenError) -> LinkError {
        match error {
            OpenError::Fatal(error) => error.into(),
            other => LinkError::Disk(format!("cannot write the copy: {other}")),
        }
    }
}

/// The codes of a refuse message.
#[derive(Clone, Copy)]
pub enum Refusal {
    /// The node is not a working primary.
    NotPrimary = 1,
    /// The replica cannot read the format of the log.
    OlderFormat = 2,
    /// The text has the reason.
    Other = 3,
}

/// Makes a peer's text safe for a log line or an INFO field.
pub fn sanitize(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(512).collect()
}
