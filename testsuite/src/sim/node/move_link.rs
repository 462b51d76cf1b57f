//! The state of the two ends of a move's link.

use idem_engine::transfer::KeyBatch;
use idem_protocol::UnixMs;
use idem_protocol::shard::{MoveId, ShardMessage};

use crate::sim::env::Env;
use crate::sim::wire::{NodeIndex, Packet};

/// A link that is silent for this long has failed.
pub(super) const SILENCE_MS: u64 = 3000;

/// One end of a link. `Refused` also stands for a closed connection.
pub(super) struct Link<T> {
    pub(super) number: u64,
    pub(super) other: NodeIndex,
    pub(super) id: MoveId,
    pub(super) fails_at: u64,
    /// The next `Accepted` is the last message.
    pub(super) is_ending: bool,
    /// `None` while this end waits for a message.
    pub(super) next: Option<T>,
}

pub(super) type Exporter = Link<Sending>;
pub(super) type Importer = Link<Receiving>;

pub(super) enum Sending {
    Ask,
    Load(KeyBatch),
}

pub(super) enum Receiving {
    Prepare,
    Append(UnixMs, Vec<u8>),
    Finish,
}

impl<T> Link<T> {
    pub(super) fn send(
        &mut self,
        env: &Env<'_>,
        outbox: &mut Vec<(NodeIndex, Packet)>,
        message: ShardMessage,
    ) {
        self.fails_at = env.now + SILENCE_MS;
        outbox.push((self.other, Packet::Move(self.number, message)));
    }
}
