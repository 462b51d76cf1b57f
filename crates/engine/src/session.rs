//! The per-connection state that data commands depend on.

use idem_protocol::resp::{ArgsQueue, Protocol};

use crate::results::Loads;
use crate::transaction::watch::{Watch, WatchedKey};
use crate::transaction::{Transaction, Watched};

/// The engine's state for one connection. The default is database 0 and RESP2.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// The selected database.
    pub db: u8,
    /// The encoding of replies.
    pub protocol: Protocol,
    /// The connection has Pub/Sub subscriptions. The server maintains this for PING and [`eligible`](crate::group::eligible).
    pub subscribed: bool,
    /// The connection has named itself as an operator's tool, so each of its IDEM writes goes into the audit trail.
    pub is_tool: bool,
    pub(crate) transaction: Option<Box<Transaction>>,
    pub(crate) watched: Watched,
    /// The reads that the next command needs.
    pub loads: Loads,
}

impl Session {
    /// Makes the next EXEC fail as if a watched key had changed. A pipelined transaction would otherwise run unguarded
    /// after its WATCH was refused.
    pub fn note_refused_watch(&mut self) {
        self.watched.is_incomplete = true;
    }

    /// The commands queued since MULTI, or `None` outside a transaction.
    pub fn queued(&self) -> Option<&ArgsQueue> {
        self.transaction.as_deref().map(Transaction::queue)
    }

    /// The bytes used by queued commands, watches and loads. They count toward the client's buffers.
    pub fn memory_bytes(&self) -> usize {
        self.queued().map_or(0, ArgsQueue::held_bytes)
            + self.watched.memory_bytes()
            + self.loads.memory_bytes()
    }
}

/// A decision's effect on its session.
#[derive(Debug)]
pub(crate) enum SessionChange {
    Select(u8),
    Multi,
    Discard,
    Watch(Vec<(WatchedKey, Watch)>),
    Unwatch,
}
