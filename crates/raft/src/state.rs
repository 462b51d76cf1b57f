//! The replicated state. The JSON form of these types is part of the file format and of the messages.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use idem_cluster::register::{Register, Topology, Voter};
use idem_protocol::{ClusterId, NodeId};
use idem_transport::NodeAddress;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::log::{Entry, LogId, Payload, StoredMembership, counter};

/// A node id or a cluster id: 32 hexadecimal digits in JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Id(pub [u8; 16]);

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl From<Id> for String {
    fn from(id: Id) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for Id {
    type Error = std::num::ParseIntError;

    fn try_from(text: String) -> Result<Id, Self::Error> {
        Ok(Id(u128::from_str_radix(&text, 16)?.to_be_bytes()))
    }
}

/// The address and the kind of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Endpoint {
    /// A valid [`NodeAddress`] in its shortest form.
    #[serde(deserialize_with = "node_address")]
    pub address: String,
    pub is_witness: bool,
}

impl Endpoint {
    pub(crate) fn node_address(&self) -> NodeAddress {
        self.address.parse().expect("the address was validated")
    }
}

fn node_address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let address: NodeAddress = String::deserialize(deserializer)?
        .parse()
        .map_err(D::Error::custom)?;
    Ok(address.to_string())
}

/// Identifies one forming of a cluster. The cluster id is not enough, because one log can found a cluster twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Incarnation {
    pub cluster: Id,
    /// The CRC-32 of the first voters' ids.
    pub founders_crc: u32,
}

/// The serializable form of a [`Register`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRegister {
    #[serde(deserialize_with = "counter")]
    pub version: u64,
    #[serde(deserialize_with = "counter")]
    pub epoch: u64,
    pub primary: Id,
    pub members: BTreeSet<Id>,
    pub minimum: usize,
}

impl From<&Register> for StoredRegister {
    fn from(register: &Register) -> StoredRegister {
        StoredRegister {
            version: register.version,
            epoch: register.epoch,
            primary: Id(register.primary.0),
            members: register.members.iter().map(|node| Id(node.0)).collect(),
            minimum: register.minimum,
        }
    }
}

impl From<&StoredRegister> for Register {
    fn from(stored: &StoredRegister) -> Register {
        Register {
            version: stored.version,
            epoch: stored.epoch,
            primary: NodeId(stored.primary.0),
            members: stored.members.iter().map(|id| NodeId(id.0)).collect(),
            minimum: stored.minimum,
        }
    }
}

/// The result of the Raft log up to `applied`. It also serves as the snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    #[serde(rename = "group")]
    pub incarnation: Incarnation,
    pub applied: LogId,
    pub register: StoredRegister,
    pub nodes: StoredMembership,
}

impl State {
    pub(crate) fn apply(&mut self, entry: Entry) {
        self.applied = entry.log_id;
        match entry.payload {
            Payload::Blank => {}
            Payload::Normal(proposal) => {
                if Register::from(&self.register).compare_and_set(&Register::from(&proposal)) {
                    self.register = proposal;
                }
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
        let (own, theirs) = (Register::from(&self.register), Register::from(&other.register));
        let is_misordered = own.version != theirs.version
            && self.applied.index.cmp(&other.applied.index) != own.version.cmp(&theirs.version);
        (self.incarnation == other.incarnation && (is_misordered || own.contradicts(&theirs))).then(|| {
            format!(
                "have contradicting registers: version {} with epoch {}, and version {} with epoch {}",
                own.version, own.epoch, theirs.version, theirs.epoch
            )
        })
    }

    /// The voters and the learners.
    pub(crate) fn endpoints(&self) -> &BTreeMap<Id, Endpoint> {
        &self.nodes.membership.nodes
    }

    pub(crate) fn is_voter(&self, id: Id) -> bool {
        self.nodes
            .membership
            .configs
            .iter()
            .any(|voters| voters.contains(&id))
    }

    /// The client address alone names a voter.
    pub(crate) fn voter_at(&self, address: &str) -> Option<Id> {
        let is_there = |node: &Endpoint| node.address.split('@').next() == address.split('@').next();
        self.endpoints()
            .iter()
            .find(|(id, node)| is_there(node) && self.is_voter(**id))
            .map(|(id, _)| *id)
    }

    /// The new voters, while a change needs majorities of both the old and the new voters.
    pub(crate) fn next_voters(&self) -> Option<&BTreeSet<Id>> {
        self.nodes.membership.configs.get(1)
    }

    /// The addresses of the voters and the learners.
    pub(crate) fn addresses(&self) -> BTreeSet<String> {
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
            cluster: ClusterId(self.incarnation.cluster.0),
            register: Register::from(&self.register),
            voters: self.voters(),
        }
    }
}

pub(crate) fn voter(id: Id, node: &Endpoint) -> Voter {
    let NodeAddress { client, peer_port } = node.node_address();
    Voter {
        id: NodeId(id.0),
        address: client,
        peer_port,
        is_witness: node.is_witness,
    }
}

pub(crate) fn has_majority(voters: &BTreeSet<Id>, present: &BTreeSet<Id>) -> bool {
    2 * voters.intersection(present).count() > voters.len()
}
