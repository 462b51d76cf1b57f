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
        self.host == other.host && self.port == other.port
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
    /// Its client port without TLS, or 0 if that is closed or unknown.
    pub plain_port: u16,
    /// Its client port with TLS, or 0 likewise.
    pub tls_port: u16,
}

impl NodeRow {
    /// The port for a client that has connected with or without TLS.
    pub fn port(&self, is_tls: bool) -> u16 {
        let port = if is_tls { self.tls_port } else { self.plain_port };
        if port == 0 { self.peer.port } else { port }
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
            Ok(hint) => {
                report.hint = Some(hint);
                report.failure = None;
            }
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

    /// The nodes of a shard, its primary first. `own` is this node.
    pub(crate) fn nodes(
        &self,
        shard: ShardId,
        entry: &ShardEntry,
        own: &Peer,
        own_hint: &Hint,
    ) -> Vec<NodeRow> {
        // A witness is not among the nodes, but it knows its primary.
        let mut newest = Some(own_hint).filter(|hint| hint.shard == shard);
        let mut rows = Vec::new();
        for node in &entry.nodes {
            let peer = Peer::new(shard, node);
            let is_myself = peer == *own || (shard == own_hint.shard && node.id == own_hint.node);
            let report = self.reports.get(&peer).filter(|_| !is_myself);
            let hint = if is_myself {
                Some(own_hint)
            } else {
                report.and_then(|report| report.hint.as_ref())
            };
            newest = hint.into_iter().chain(newest).max_by_key(|hint| hint.epoch);
            let failure = report.and_then(|report| report.failure.clone());
            rows.push(NodeRow {
                id: hint.map_or(node.id, |hint| hint.node),
                is_serving: failure.is_none() && hint.is_some_and(|hint| hint.is_serving),
                plain_port: hint.map_or(0, |hint| hint.plain_port),
                tls_port: hint.map_or(0, |hint| hint.tls_port),
                peer,
                is_myself,
                failure,
            });
        }
        let is_replica = |row: &NodeRow| newest.is_some_and(|hint| hint.primary != row.id);
        rows.sort_by_key(is_replica);
        rows
    }
}
