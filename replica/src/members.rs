//! The replicas of a primary and their acknowledged positions.

use std::collections::BTreeMap;
use std::time::Instant;

use idem_protocol::{Lsn, NodeId};

use crate::address::Address;

/// One connected replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The id of its data directory.
    pub node: NodeId,
    /// The address on which it serves clients.
    pub address: Address,
    /// The replica is making a full copy. Its position does not count yet.
    pub is_copying: bool,
    /// The end of its synced log.
    pub durable: Lsn,
    /// The time of its last ack.
    pub last_contact: Instant,
}

/// The connected replicas by link number. Observers are not members.
#[derive(Debug, Default)]
pub struct Members(BTreeMap<u64, Member>);

impl Members {
    /// Adds a replica. Removes and returns its previous link, which may be half open, so that no disk counts twice.
    pub fn join(&mut self, link: u64, member: Member) -> Option<(u64, Member)> {
        let previous = self.0.extract_if(.., |_, known| known.node == member.node).next();
        self.0.insert(link, member);
        previous
    }

    /// Records an ack. Returns the link's replica, if it has joined.
    pub fn acknowledge(&mut self, link: u64, durable: Lsn, now: Instant) -> Option<&Member> {
        let member = self.0.get_mut(&link)?;
        (member.durable, member.last_contact) = (member.durable.max(durable), now);
        Some(member)
    }

    /// Removes the replica of a link that has ended.
    pub fn leave(&mut self, link: u64) -> Option<Member> {
        self.0.remove(&link)
    }

    /// The number of replicas that have synced the log up to `lsn`.
    pub fn count_durable(&self, lsn: Lsn) -> usize {
        self.iter()
            .filter(|member| !member.is_copying && member.durable >= lsn)
            .count()
    }

    /// The replicas, in the order of their links.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.0.values()
    }
}
