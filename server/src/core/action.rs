//! The effects of server commands that need more than the state: the socket, the threads or the data.

use std::rc::Rc;
use std::time::Duration;

use idem_cluster::role::{Change, SyncChange};
use idem_replica::Address;

use crate::config::Options;

/// Work that the connection performs before any other command runs. An action cannot fail: its command has validated it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerAction {
    /// Close this connection after its replies are sent.
    Close,
    /// Put the current options into effect. They have replaced these.
    Configure(Rc<Options>),
    /// Close the links that have lost their permission, and those of this user.
    CloseLinks(Option<String>),
    /// Reset the INFO counters.
    ResetStats,
    /// Start a snapshot, and reply when it is done.
    Save,
    /// Start a snapshot, or schedule one after the running one.
    BackgroundSave,
    /// Compact every result file that has a hidden item.
    Compact,
    /// Stop the server.
    Shutdown {
        /// `SHUTDOWN NOW`.
        now: bool,
    },
    /// Follow this primary, or become one.
    SetPrimary(Option<Address>),
    /// Become the primary, and keep the horizon.
    PromoteWithoutLoss,
    /// Change the number of replicas that replies wait for, also those that are not released yet.
    SyncReplicas(SyncChange),
    /// Change the primary or the voters of the cluster, and reply with the outcome.
    ChangeCluster(Change),
    /// Change this shard's slots or its layout, and reply with the outcome.
    ChangeShard(idem_shard::Request),
    /// Turn this connection into a replication link after its replies are sent.
    StartLink,
    /// Block all clients, for `DEBUG SLEEP`.
    Sleep(Duration),
    /// Reply when the background work is done, for `DEBUG SETTLE`.
    Settle {
        /// After this time, the reply is an error that names the unfinished work.
        timeout: Duration,
        /// Replace all retained snapshots first.
        replaces_snapshots: bool,
    },
}
