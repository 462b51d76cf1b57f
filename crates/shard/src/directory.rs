//! The last report of each node: the primaries of the shards, and the nodes that answer. None of it is logged.

use std::collections::BTreeMap;
use std::fmt;

use idem_protocol::NodeId;
use idem_protocol::shard::{Hint, ShardEntry, ShardId, ShardNode, SlotSet};

/// A data node of a shard, by its address. An empty node that replaces another one keeps the address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// The shard that the node must report.
    pub shard: ShardId,
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// The client port that the node announces.
    pub port: u16,
    /// The port for other nodes.
    pub peer_port: u16,
}

impl Peer {
    /// The address of `node`.
    pub fn new(shard: ShardId, node: &ShardNode) -> Peer {
        Peer {
            shard,
            host: node.host.clone(),
            port: node.port,
            peer_port: node.peer_port,
        }
    }

    /// Whether both have one address for clients. A restored shard can have the address of the dead one.
    pub(crate) fn shares_address(&self, other: &Peer) -> bool {
        (&self.host, self.port) == (&other.host, other.port)
    }
}

/// `host:port`, as Redis Cluster writes it: an IPv6 address has no brackets.
impl fmt::Display for Peer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.host, self.port)
    }
}

/// One node, for a client.
#[derive(Clone, Debug)]
pub struct NodeRow {
    /// The id of its data directory.
    pub id: NodeId,
    /// Its announced address.
    pub peer: Peer,
    /// The node that answers.
    pub is_myself: bool,
    /// The reason why the node sends no hints.
    pub failure: Option<String>,
    /// The node is the primary, and accepts commands.
    pub is_serving: bool,
    /// Its client ports without and with TLS. A port is 0 if it is closed or unknown.
    pub ports: [u16; 2],
}

impl NodeRow {
    /// The port for a client that has connected with or without TLS.
    pub fn port(&self, is_tls: bool) -> u16 {
        match self.ports[usize::from(is_tls)] {
            0 => self.peer.port,
            port => port,
        }
    }
}

/// One shard, for a client.
#[derive(Clone, Debug)]
pub struct ShardRow {
    /// Its id.
    pub id: ShardId,
    /// Its slots.
    pub slots: SlotSet,
    /// The highest version of its slots.
    pub version: u64,
    /// At least one node. The first is the newest known primary, even if it is down.
    pub nodes: Vec<NodeRow>,
}

#[derive(Debug, Default)]
struct Report {
    /// The last hint. It outlives its link, so that a shard that is down keeps its primary.
    hint: Option<Hint>,
    failure: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Directory {
    reports: BTreeMap<Peer, Report>,
}

impl Directory {
    /// Stores a hint, or the reason why the link has ended.
    pub(crate) fn note(&mut self, peer: &Peer, outcome: Result<Hint, String>) {
        let report = self.reports.entry(peer.clone()).or_default();
        match outcome {
            Ok(hint) => (report.hint, report.failure) = (Some(hint), None),
            Err(reason) => report.failure = Some(reason),
        }
    }

    /// Whether the node has sent a hint, or its link has failed.
    pub(crate) fn has_tried(&self, peer: &Peer) -> bool {
        self.reports.contains_key(peer)
    }

    pub(crate) fn retain(&mut self, peers: &[Peer]) {
        self.reports.retain(|peer, _| peers.contains(peer));
    }

    /// The nodes of a shard, its primary first. `own` is this node with its hint.
    pub(crate) fn nodes(&self, shard: ShardId, entry: &ShardEntry, own: (&Peer, &Hint)) -> Vec<NodeRow> {
        // A witness is not among the nodes, but it knows its primary.
        let mut newest = Some(own.1).filter(|hint| hint.shard == shard);
        let mut rows = Vec::from_iter(entry.nodes.iter().map(|node| {
            let peer = Peer::new(shard, node);
            let is_myself = peer == *own.0 || (shard, node.id) == (own.1.shard, own.1.node);
            let report = self.reports.get(&peer).filter(|_| !is_myself);
            let hint = if is_myself {
                Some(own.1)
            } else {
                report.and_then(|report| report.hint.as_ref())
            };
            newest = hint.into_iter().chain(newest).max_by_key(|hint| hint.epoch);
            let failure = report.and_then(|report| report.failure.clone());
            NodeRow {
                id: hint.map_or(node.id, |hint| hint.node),
                is_serving: failure.is_none() && hint.is_some_and(|hint| hint.is_serving),
                ports: hint.map_or([0; 2], |hint| [hint.plain_port, hint.tls_port]),
                peer,
                is_myself,
                failure,
            }
        }));
        rows.sort_by_key(|row| newest.is_some_and(|hint| hint.primary != row.id));
        rows
    }
}
