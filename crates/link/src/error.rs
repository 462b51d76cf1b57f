//! The reasons why a link ends.

use std::io;

use idem_protocol::repl::ReplError;
use idem_protocol::results::FileId;
use idem_protocol::{Address, ClusterId, Epoch, Lsn, NodeId};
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
    #[error("the primary belongs to cluster {primary}, but this data belongs to cluster {local}")]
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
    /// The histories agree, but the primary's log does not have the replica's last record at this lsn. A primary that is reverted
    /// with its memory writes such a log, because it continues its epoch from an earlier lsn.
    #[error("the logs differ: the primary does not have the record that ends this log at lsn {0}")]
    Differs(Lsn),
    /// The primary's history is bounded, and no longer reaches back to the replica's epoch. The replica is probably only behind.
    #[error("this replica's epoch {0} is older than the primary's history, so the logs cannot be compared")]
    OldEpoch(Epoch),
    /// A second link has the id of a replica that still acknowledges.
    #[error(
        "another replica has the node id {node}, and already follows the primary; one directory is a copy of the other"
    )]
    SameId {
        /// The id.
        node: NodeId,
        /// The address of the second replica, as the primary sees it.
        address: String,
    },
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
         a directory. The replica keeps its data and stops serving. `walctl merge` copies those records back; see undo-a-deletion.md"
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
    /// Whether a primary of the replica's own deployment has shown that it lacks records of the replica.
    pub fn is_ahead(&self) -> bool {
        matches!(self, LinkError::Ahead { .. } | LinkError::Differs(_))
    }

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
    /// The log does not have the replica's last record.
    Differs = 4,
    /// Another replica has this replica's id.
    SameId = 5,
}

/// Makes a peer's text safe for a log line or an INFO field.
pub fn sanitize(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(512).collect()
}
