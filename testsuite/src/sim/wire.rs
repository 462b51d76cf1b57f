//! The addresses of shards, and their links for hints and moves.
//!
//! These links fail apart from the links inside a cluster, so a replaced primary can keep them.

use std::collections::BTreeMap;

use idem_cluster::register::Topology;
use idem_protocol::shard::{Hint, ShardId, ShardMessage, ShardNode, SlotSet};
use idem_protocol::slot::SLOT_COUNT;
use idem_shard::Peer;

use super::mix::{HEALED_AT, MACHINES, address};
use crate::rng::Rng;

pub(super) const SHARDS: usize = 2;
/// The slots move in this many parts, so that each move has keys.
pub(super) const PARTS: usize = 4;

pub(super) fn part(index: usize) -> SlotSet {
    let size = usize::from(SLOT_COUNT) / PARTS;
    let range = format!("{}-{}", index * size, (index + 1) * size - 1);
    range.parse().expect("the range is valid")
}

pub(super) fn shard_id(shard: usize) -> ShardId {
    let mut id = ShardId::default();
    id.0[0] = 1 + shard.to_le_bytes()[0];
    id
}

pub(super) fn shard_nodes(shard: usize, topology: &Topology) -> Vec<ShardNode> {
    let voters = topology
        .voters
        .iter()
        .enumerate()
        .filter(|(_, voter)| !voter.is_witness);
    Vec::from_iter(voters.map(|(machine, voter)| {
        let Peer {
            host,
            port,
            peer_port,
            ..
        } = NodeIndex { shard, machine }.peer();
        ShardNode {
            id: voter.id,
            host,
            port,
            peer_port,
        }
    }))
}

/// A machine of the deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeIndex {
    pub(super) shard: usize,
    pub(super) machine: usize,
}

impl NodeIndex {
    pub(super) fn all() -> impl Iterator<Item = NodeIndex> {
        (0..SHARDS).flat_map(|shard| (0..MACHINES).map(move |machine| NodeIndex { shard, machine }))
    }

    /// The machines of both clusters have the same names, so the port tells the shard.
    pub(super) fn peer(self) -> Peer {
        let port = u16::try_from(self.shard + 1).expect("the shards are few");
        Peer {
            shard: shard_id(self.shard),
            host: address(self.machine).host,
            port,
            peer_port: port,
        }
    }

    pub(super) fn of(peer: &Peer) -> NodeIndex {
        NodeIndex::all()
            .find(|node| node.peer() == *peer)
            .expect("the address is a machine's")
    }
}

#[derive(Debug)]
pub(super) enum Packet {
    Hint(Hint),
    /// A message on the move's link with this number.
    Move(u64, ShardMessage),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// A node's packets are held back in both directions.
    Isolate,
    /// Only those that it sends.
    Mute,
    /// Hints are held back, and the links of moves are not.
    DelayHints,
    /// The reverse.
    DelayMoves,
    /// The next message of a move closes its link instead.
    Reset,
}

#[derive(Default)]
pub(super) struct Wire {
    /// By arrival time and sending order.
    packets: BTreeMap<(u64, u64), (NodeIndex, NodeIndex, Packet)>,
    sent: u64,
    /// No packet of a connection arrives before this time. The flag is set for moves.
    earliest: BTreeMap<(NodeIndex, NodeIndex, bool), u64>,
    is_reset_due: bool,
}

impl Wire {
    pub(super) fn send(&mut self, from: NodeIndex, to: NodeIndex, mut packet: Packet, at: u64) {
        let is_move = matches!(packet, Packet::Move(..));
        if let Packet::Move(link, message) = &mut packet
            && std::mem::take(&mut self.is_reset_due)
        {
            *message = ShardMessage::Refused("reset".to_owned());
            self.send(to, from, Packet::Move(*link, message.clone()), at);
        }
        let earliest = self.earliest.entry((from, to, is_move)).or_default();
        (*earliest, self.sent) = (at.max(*earliest), self.sent + 1);
        self.packets.insert((*earliest, self.sent), (from, to, packet));
    }

    pub(super) fn next_at(&self) -> u64 {
        self.packets
            .first_key_value()
            .map_or(u64::MAX, |((at, _), _)| *at)
    }

    /// The sender, the receiver and the packet that arrives next.
    pub(super) fn receive(&mut self) -> (NodeIndex, NodeIndex, Packet) {
        self.packets.pop_first().expect("a packet is under way").1
    }

    /// Begins a random fault, and returns it with its node and its end.
    pub(super) fn inject(&mut self, rng: &mut Rng, now: u64) -> (Fault, NodeIndex, u64) {
        let fault = rng.pick(&[
            Fault::Isolate,
            Fault::Mute,
            Fault::DelayHints,
            Fault::DelayMoves,
            Fault::Reset,
        ]);
        let (node, longest) = (
            rng.pick(&Vec::from_iter(NodeIndex::all())),
            rng.pick(&[200, 1500, 5000]),
        );
        let until = HEALED_AT.min(now + rng.below(longest));
        self.is_reset_due = matches!(fault, Fault::Reset);
        for (from, to) in NodeIndex::all().flat_map(|from| NodeIndex::all().map(move |to| (from, to))) {
            for is_move in [false, true] {
                let is_hit = match fault {
                    Fault::Isolate => from == node || to == node,
                    Fault::Mute => from == node,
                    Fault::DelayHints => !is_move && from.shard == node.shard,
                    Fault::DelayMoves => is_move && from.shard == node.shard,
                    Fault::Reset => false,
                };
                let earliest = self.earliest.entry((from, to, is_move)).or_default();
                *earliest = if is_hit { until.max(*earliest) } else { *earliest };
            }
        }
        (fault, node, until)
    }
}
