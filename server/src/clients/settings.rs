//! The per-connection state of server commands. The state of data commands is in [`idem_engine::Session`].

use std::time::Duration;

use super::redirects::Redirects;
use crate::pubsub::Subscriber;

/// A client's name, settings and subscription counts.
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
    /// `CLIENT REPLY`.
    pub reply_mode: ReplyMode,
    /// The last command's reply is not sent. SAVE needs this, because it replies later.
    pub reply_suppressed: bool,
    /// `READONLY`: the replica of a shard answers reads instead of redirecting them.
    pub reads_from_replica: bool,
    /// The replies that sent the client to another node.
    pub(crate) redirects: Redirects,
    /// The client's handle to the Pub/Sub registry.
    pub subscriber: Subscriber,
}

impl ClientState {
    /// The state of a new connection.
    pub fn new(id: u64) -> Self {
        ClientState {
            subscriber: Subscriber::new(id),
            ..ClientState::default()
        }
    }

    /// Records a finished command, sets `reply_suppressed` for it and advances the reply mode.
    pub fn finish_command(&mut self, name: Option<&'static str>) {
        self.last_command = name;
        self.reply_suppressed = self.reply_mode != ReplyMode::On;
        self.reply_mode = match self.reply_mode {
            ReplyMode::SkipTwo => ReplyMode::SkipOne,
            ReplyMode::SkipOne | ReplyMode::On => ReplyMode::On,
            ReplyMode::Off => ReplyMode::Off,
        };
    }
}

/// The number of replicas that a reply waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Replicas that must have synced the data.
    pub replicas: usize,
    /// `None` waits without limit.
    pub timeout: Option<Duration>,
}

/// The `CLIENT REPLY` mode. Messages and subscription confirmations are sent in every mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// Send all replies.
    #[default]
    On,
    /// Send no replies.
    Off,
    /// Skip the reply to `CLIENT REPLY SKIP` itself and the next one.
    SkipTwo,
    /// Skip the next reply.
    SkipOne,
}
