//! The per-connection state of server commands. The state of data commands is in [`idem_engine::Session`].

use std::time::Duration;

use super::redirects::Redirects;
use crate::pubsub::Subscriber;

/// A client's name, settings and subscriptions.
#[derive(Debug, Default)]
pub struct ClientState {
    /// `CLIENT SETNAME`; empty if unset.
    pub name: String,
    /// `CLIENT SETINFO LIB-NAME`.
    pub library_name: String,
    /// `CLIENT SETINFO LIB-VER`.
    pub library_version: String,
    /// The full name of the last command. `None` before the first command and after an unknown one.
    pub last_command: Option<&'static str>,
    /// `READONLY`: the replica of a shard answers reads instead of redirecting them.
    pub reads_from_replica: bool,
    /// The replies that sent the client to another node.
    pub(crate) redirects: Redirects,
    /// The client's subscriptions.
    pub subscriber: Subscriber,
}

/// The number of replicas that a reply waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Replicas that must have synced the data.
    pub replicas: usize,
    /// `None` waits without limit.
    pub timeout: Option<Duration>,
}
