//! The replicated state. The JSON form of these types is part of the file format and of the messages.

use std::collections::{BTreeMap, BTreeSet};

use idem_cluster::register::{Register, Topology, Voter};
use idem_protocol::{ClusterId, NodeId};
use idem_transport::NodeAddress;
use serde::{Deserialize, Serialize};

use crate::log::{Endpoint, Entry, LogId, Payload, StoredMembership};

pub(crate) const VOTERS_MAX: usize = 7;

/// Identifies one forming of a cluster. The cluster id is not enough, because one log can found a cluster twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Incarnation {
    pub cluster: ClusterId,
    /// The CRC-32 of the first voters' ids.
    pub founders_crc: u32,
}

/// The result of the Raft log up to `applied`. It also serves as the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    #[serde(rename = "group")]
    pub incarnation: Incarnation,
    pub applied: LogId,
    pub register: Register,
    pub nodes: StoredMembership,
}

impl State {
    pub(crate) fn apply(&mut self, entry: Entry) {
        self.applied = entry.log_id;
        match entry.payload {
            Payload::Blank => {}
            Payload::Normal(proposal) => {
                self.register.compare_and_set(&proposal);
            }
            Payload::Membership(membership) => {
                self.nodes = StoredMembership {
                    log_id: Some(entry.log_id),
                    membership,
                };
            }
        }
    }

    /// Describes why `other` cannot be an earlier or a later committed state of the same Raft log.
    pub(crate) fn conflict_with(&self, other: &State) -> Option<String> {
        let (own, theirs) = (&self.register, &other.register);
        let is_misordered = own.version != theirs.version
            && self.applied.index.cmp(&other.applied.index) != own.version.cmp(&theirs.version);
        (self.incarnation == other.incarnation && (is_misordered || own.contradicts(theirs))).then(|| {
            format!(
                "have contradicting registers: version {} with epoch {}, and version {} with epoch {}",
                own.version, own.epoch, theirs.version, theirs.epoch
            )
        })
    }

    /// The voters and the learners.
    pub(crate) fn endpoints(&self) -> &BTreeMap<NodeId, Endpoint> {
        &self.nodes.membership.nodes
    }

    pub(crate) fn is_voter(&self, id: NodeId) -> bool {
        self.nodes
            .membership
            .configs
            .iter()
            .any(|voters| voters.contains(&id))
    }

    /// The client address alone names a voter.
    pub(crate) fn voter_at(&self, address: &NodeAddress) -> Option<NodeId> {
        self.endpoints()
            .iter()
            .find(|(id, node)| node.address.client == address.client && self.is_voter(**id))
            .map(|(id, _)| *id)
    }

    /// The new voters, while a change needs majorities of both the old and the new voters.
    pub(crate) fn next_voters(&self) -> Option<&BTreeSet<NodeId>> {
        self.nodes.membership.configs.get(1)
    }

    /// The addresses of the voters and the learners.
    pub(crate) fn addresses(&self) -> BTreeSet<NodeAddress> {
        self.endpoints()
            .values()
            .map(|node| node.address.clone())
            .collect()
    }

    pub(crate) fn voters(&self) -> Vec<Voter> {
        let nodes = self.endpoints().iter().filter(|(id, _)| self.is_voter(**id));
        let mut voters: Vec<Voter> = nodes.map(|(id, node)| voter(*id, node)).collect();
        voters.sort_by(|a, b| a.address.cmp(&b.address));
        voters
    }

    pub(crate) fn topology(&self) -> Topology {
        Topology {
            cluster: self.incarnation.cluster,
            register: self.register.clone(),
            voters: self.voters(),
        }
    }
}

pub(crate) fn voter(id: NodeId, node: &Endpoint) -> Voter {
    Voter {
        id,
        address: node.address.client.clone(),
        peer_port: node.address.peer_port,
        is_witness: node.is_witness,
    }
}

pub(crate) fn has_majority(voters: &BTreeSet<NodeId>, present: &BTreeSet<NodeId>) -> bool {
    2 * voters.intersection(present).count() > voters.len()
}
