//! The values that the nodes of a cluster share. `docs/internals/failover.md` has the rules.
//!
//! The serialized form of these types is part of the Raft file and of the messages between voters. A renamed or
//! reordered field changes those formats.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use idem_protocol::wal::FORMAT_VERSION;
use idem_protocol::{Address, ClusterId, Lsn, NodeAddress, NodeId, UnixMs, clock};
use serde::{Deserialize, Deserializer, Serialize, de};

/// The data nodes of a cluster without a witness.
const DATA_NODES: usize = 3;
/// Each acknowledged record is on this many disks.
const MINIMUM: usize = 2;
/// With only two data nodes, one must be able to serve alone.
const MINIMUM_WITH_WITNESS: usize = 1;

/// Names the primary and the nodes that count for replies. Raft keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Register {
    /// Increases by one with each change. 0 means that the cluster has not formed.
    #[serde(deserialize_with = "counter")]
    pub version: u64,
    /// The epoch number of the primary. 0 means that the first primary has not asked for an epoch yet.
    #[serde(deserialize_with = "counter")]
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

    /// Rule 1: takes `proposal` only if it replaces the current version, and keeps the invariants. Returns whether it did.
    pub fn compare_and_set(&mut self, proposal: &Register) -> bool {
        let is_accepted = self.accepts(proposal);
        if is_accepted {
            self.clone_from(proposal);
        }
        is_accepted
    }

    /// No correct node makes a proposal that only the last checks reject. They keep one faulty node from losing data.
    pub fn accepts(&self, proposal: &Register) -> bool {
        let keeps_history = if proposal.epoch == self.epoch {
            proposal.primary == self.primary
        } else {
            // Only a member is known to have every committed record, and only its primary can tell that of another node.
            proposal.epoch > self.epoch && proposal.members.is_subset(&self.members)
        };
        let replaces_this_version = proposal.version.checked_sub(1) == Some(self.version);
        replaces_this_version
            && keeps_history
            && proposal.members.contains(&proposal.primary)
            && (MINIMUM_WITH_WITNESS..=MINIMUM).contains(&proposal.minimum)
    }

    /// Whether no sequence of accepted changes leads from one register to the other. Only voters that have started from
    /// old copies of their directories commit such a pair.
    pub fn contradicts(&self, other: &Register) -> bool {
        match self.version.cmp(&other.version) {
            Ordering::Equal => self != other,
            Ordering::Greater => other.contradicts(self),
            Ordering::Less => {
                let has_two_primaries = other.epoch == self.epoch && other.primary != self.primary;
                other.epoch < self.epoch || has_two_primaries
            }
        }
    }

    /// Whether an empty node may take the place of the voter `old`. Its directory may only be unmounted, so a member keeps
    /// its place while the cluster could still need its log. The voters therefore always contain a member.
    pub fn can_replace(&self, old: NodeId, is_primary_acting: bool) -> bool {
        let has_other_primary = is_primary_acting && old != self.primary;
        !self.members.contains(&old) || has_other_primary
    }
}

/// Accepts only numbers below 2^63, so that incrementing a peer's number cannot overflow.
pub fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    u64::try_from(i64::deserialize(deserializer)?).map_err(de::Error::custom)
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

/// A change that Raft performs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoterChange {
    /// Make the empty node at this address a voter.
    Add(NodeAddress),
    /// Remove this voter.
    Remove(NodeId),
}

/// The minimum for `voters`: 1 if a witness replaces the third data node, otherwise 2.
pub fn minimum_members(voters: &[Voter]) -> usize {
    // A replaced node and its successor share an address and count once.
    let data_nodes = voters.iter().filter(|voter| !voter.is_witness);
    let addresses: BTreeSet<&Address> = data_nodes.map(|voter| &voter.address).collect();
    if addresses.len() < DATA_NODES && voters.iter().any(|voter| voter.is_witness) {
        MINIMUM_WITH_WITNESS
    } else {
        MINIMUM
    }
}

/// A reason why a node should not be the primary, the most severe one first.
///
/// A node drops the link on an unknown variant. For a rolling upgrade, a further problem therefore needs an optional field in [`NodeStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    /// The log is too damaged for a start, so the node waits for a copy.
    Unreadable,
    /// The disk has not finished a write for `member-timeout-ms`.
    Stalled,
    /// The disk is full or rejects writes.
    Unwritable,
    /// The node is shutting down.
    Leaving,
    /// The node is using up its remaining space.
    LacksSpace,
    /// The node repairs a file. If that is a part of its log, it may be unable to serve a replica.
    Damaged,
    /// The syncs of this primary are behind the acks of all other members by `member-lag-ms`.
    Slow,
}

impl Problem {
    /// The name in INFO and in the log.
    pub fn name(self) -> &'static str {
        match self {
            Problem::Unreadable => "unreadable",
            Problem::Stalled => "stalled",
            Problem::Unwritable => "unwritable",
            Problem::Leaving => "stopping",
            Problem::LacksSpace => "full",
            Problem::Damaged => "damaged",
            Problem::Slow => "slow",
        }
    }

    /// Whether the node can still sync and acknowledge records.
    pub(crate) fn allows_writes(self) -> bool {
        matches!(self, Problem::LacksSpace | Problem::Damaged | Problem::Slow)
    }
}

/// A node's clocks at the moment of a report, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockReport {
    /// The node's vote on the cluster's time.
    pub vote_ms: u64,
    /// The vote is the running time of the cluster: the node has followed or been a primary since its start.
    pub is_cluster_time: bool,
    /// The machine's wall clock. This only informs the operator.
    pub wall_ms: u64,
}

impl ClockReport {
    /// The report of a node that has not learned the cluster's time since its start.
    pub fn after_start(wall: UnixMs, stored_offset_ms: i64) -> ClockReport {
        ClockReport {
            vote_ms: clock::after_start(wall, stored_offset_ms).get(),
            is_cluster_time: false,
            wall_ms: wall.get(),
        }
    }
}

/// The format version that a node writes. It can follow a primary with this format or an older one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogFormat(pub u32);

impl LogFormat {
    /// The format of version 0.5.0, whose reports have no such field.
    fn unreported() -> LogFormat {
        LogFormat(6)
    }

    fn is_unreported(&self) -> bool {
        *self == LogFormat::unreported()
    }
}

impl Default for LogFormat {
    /// The format of this build.
    fn default() -> LogFormat {
        LogFormat(FORMAT_VERSION)
    }
}

/// A node's report about itself. Every node sends it to all other nodes every 100 ms, outside Raft.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The newest register version that the node has acted on.
    pub version: u64,
    /// The node acts as the primary.
    pub is_primary: bool,
    /// Its most severe problem.
    pub problem: Option<Problem>,
    /// It has had no problem for ten seconds.
    pub is_healthy: bool,
    /// It cannot allocate a spare, so it is using up its remaining log space.
    pub lacks_space: bool,
    /// On a shard: the end of the log up to which its disk has room for an import.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import_limit: Option<Lsn>,
    /// It has met a history without its committed records. This only informs the operator.
    pub has_conflict: bool,
    /// It waits for a Seal, to replace a damaged file or to start a snapshot.
    pub needs_seal: bool,
    /// The node has led or caught up since its start, so its log comes from the cluster.
    ///
    /// A node that [lacks followers](crate::failover::Coordinator::lacks_followers) reports false. Nodes of every version
    /// then prefer another member as the primary, and do not wait for this one to ask.
    pub has_caught_up: bool,
    /// The number of the last epoch in its log.
    pub log_epoch: u64,
    /// The end of its synced log.
    pub durable: Lsn,
    /// It receives no records and has synced all others, so `durable` stays as it is.
    pub is_log_final: bool,
    /// On the primary: the end of the committed records.
    pub committed: Lsn,
    /// Its clocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockReport>,
    /// The format of its log.
    #[serde(
        default = "LogFormat::unreported",
        skip_serializing_if = "LogFormat::is_unreported"
    )]
    pub format: LogFormat,
}

impl NodeStatus {
    /// The node's health in NODES and INFO.
    pub fn health(&self) -> &'static str {
        if self.has_conflict {
            return "conflict";
        }
        self.problem
            .map_or(if self.is_healthy { "ok" } else { "recovering" }, Problem::name)
    }

    /// Whether the node reads the format that this build writes.
    pub(crate) fn reads_own_format(&self) -> bool {
        self.format >= LogFormat::default()
    }

    /// Whether the node can sync and acknowledge records.
    pub fn can_write(&self) -> bool {
        self.problem.is_none_or(Problem::allows_writes)
    }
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

    /// The register, for the log.
    pub(crate) fn describe(&self) -> String {
        let Register {
            version,
            epoch,
            minimum,
            ..
        } = self.register;
        let primary = self.name(self.register.primary);
        let members = Vec::from_iter(self.register.members.iter().map(|node| self.name(*node))).join(" ");
        format!(
            "register version {version}: epoch {epoch}, primary {primary}, members {members} (minimum {minimum})"
        )
    }

    /// The address of a voter, or the id of any other node.
    pub fn name(&self, node: NodeId) -> String {
        self.voter(node)
            .map_or_else(|| node.to_string(), |voter| voter.address.to_string())
    }
}
