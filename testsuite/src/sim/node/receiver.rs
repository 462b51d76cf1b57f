//! The state of the link of a replica.

use std::time::Duration;

use idem_cluster::role::LinkId;
use idem_protocol::Lsn;
use idem_replica::follower::Follower;
use idem_replica::{Inbox, Progress};

use super::copy::IncomingCopy;

pub(super) enum Phase {
    Connecting,
    Following(Inbox),
    Copying(IncomingCopy),
}

pub(super) struct Receiver {
    pub(super) link: LinkId,
    /// The primary's machine.
    pub(super) machine: usize,
    pub(super) connection: u64,
    pub(super) follower: Follower,
    pub(super) phase: Phase,
    /// The lsn that the receiver may acknowledge.
    pub(super) position: Lsn,
    pub(super) heard_at: Duration,
    pub(super) last_ack: Option<(Progress, Duration)>,
}

impl Receiver {
    pub(super) fn link(&self) -> LinkId {
        self.link
    }

    pub(super) fn advance(&mut self, position: Lsn) {
        self.position = position;
    }

    pub(super) fn next_record_bytes(&self) -> Option<u64> {
        match &self.phase {
            Phase::Following(inbox) => inbox.next_record_bytes(),
            Phase::Connecting | Phase::Copying(_) => None,
        }
    }

    pub(super) fn inbox_bytes(&self) -> u64 {
        match &self.phase {
            Phase::Following(inbox) => inbox.bytes(),
            Phase::Connecting | Phase::Copying(_) => 0,
        }
    }
}
