//! The values that the nodes of a cluster share. `docs/cluster.md` has the rules.

use std::collections::BTreeSet;

use idem_protocol::{ClusterId, Lsn, NodeId};
use idem_transport::Address;

/// Names the primary and the nodes that count for replies. Raft keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Register {
    /// Increases by one with each change. 0 means that the cluster has not formed.
    pub version: u64,
    /// The epoch number of the primary. 0 means that the first primary has not asked for an epoch yet.
    pub epoch: u64,
    /// The only node that may append in this epoch.
    pub primary: NodeId,
    /// The nodes that have every acknowledged record on disk. The primary is one of them.
    pub members: BTreeSet<NodeId>,
    /// The primary sends no reply with fewer members.
    pub minimum: usize,
}

impl Register {
    /// The register of a new cluster. `founder` is its only member.
    pub fn first(founder: NodeId, voters: &[Voter]) -> Register {
        Register {
            version: 1,
            epoch: 0,
            primary: founder,
            members: BTreeSet::from([founder]),
            minimum: minimum_members(voters),
        }
    }

    /// A copy with the next version, as the base of a proposal.
    #[must_use]
    pub fn successor(&self) -> Register {
        Register {
            version: self.version + 1,
            ..self.clone()
        }
    }

    /// Rule 1: takes `proposal` only if it replaces the current version. Returns whether it did.
    pub fn compare_and_set(&mut self, proposal: &Register) -> bool {
        let is_next = proposal.version.checked_sub(1) == Some(self.version);
        if is_next {
            self.clone_from(proposal);
        }
        is_next
    }
}

/// A node that votes in Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The id of its data directory.
    pub id: NodeId,
    /// Its address for clients.
    pub address: Address,
    /// Its port for the other nodes.
    pub peer_port: u16,
    /// The node holds no data and is never a member.
    pub is_witness: bool,
}

/// The minimum for `voters`: 1 if a witness replaces the third data node, otherwise 2.
pub fn minimum_members(voters: &[Voter]) -> usize {
    // A replaced node and its successor share an address and count once.
    let data_nodes = voters.iter().filter(|voter| !voter.is_witness);
    let addresses: BTreeSet<&Address> = data_nodes.map(|voter| &voter.address).collect();
    if addresses.len() < 3 && voters.iter().any(|voter| voter.is_witness) {
        1
    } else {
        2
    }
}

/// A node's report about itself. Every node sends it to all other nodes every 100 ms, outside Raft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    /// The newest register version that the node has acted on.
    pub version: u64,
    /// The node acts as the primary.
    pub is_primary: bool,
    /// Its disk is neither stalled nor full.
    pub is_healthy: bool,
    /// It cannot allocate a spare, so it is using up its remaining log space.
    pub lacks_space: bool,
    /// The node has led or caught up since its start, so its clock and its log come from the cluster.
    pub has_caught_up: bool,
    /// The number of the last epoch in its log.
    pub log_epoch: u64,
    /// The end of its synced log.
    pub durable: Lsn,
}

/// The committed state as this node knows it. It may be outdated, but it never goes back within a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The register.
    pub register: Register,
    /// The voters, sorted by address. A removed node is not among them. A joining node gets no topology before it is a voter.
    pub voters: Vec<Voter>,
}

impl Topology {
    /// The voter with this id.
    pub fn voter(&self, node: NodeId) -> Option<&Voter> {
        self.voters.iter().find(|voter| voter.id == node)
    }

    /// The address of a voter.
    pub fn address_of(&self, node: NodeId) -> Option<Address> {
        Some(self.voter(node)?.address.clone())
    }

    /// The address of a voter, or the id of any other node.
    pub fn name(&self, node: NodeId) -> String {
        self.voter(node)
            .map_or_else(|| node.to_string(), |voter| voter.address.to_string())
    }
}
