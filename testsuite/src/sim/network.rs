//! The network. Each direction between two machines is an ordered channel, and channels overtake each other freely.

use std::collections::VecDeque;

use idem_cluster::register::NodeStatus;
use idem_protocol::NodeId;

use super::mix::MACHINES;

/// The two kinds of traffic use separate connections, so they can fail separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plane {
    /// Replication links. A cut holds their packets back, as TCP does.
    Data,
    /// Raft and status reports. A cut drops their packets.
    Control,
}

#[derive(Debug)]
pub(super) enum Packet {
    /// A replica opens the link with this number, and sends its hello.
    Open(u64, Vec<u8>),
    Bytes(u64, Vec<u8>),
    Close(u64),
    /// An index into the committed topologies.
    Topology(usize),
    /// The Raft link to this node has closed, and its port refuses connections or has a new process.
    Gone(NodeId),
    Status {
        node: NodeId,
        topology_index: usize,
        status: NodeStatus,
    },
}

#[derive(Default)]
pub(super) struct Channel {
    pub(super) cut_until: u64,
    /// Packets are delayed by up to a second before this time.
    pub(super) slow_until: u64,
    /// Arrival times never decrease.
    pub(super) packets: VecDeque<(u64, Packet)>,
}

impl Channel {
    /// Whether a cut or a paused receiver holds a packet back.
    pub(super) fn is_stuck(&self, now: u64) -> bool {
        matches!(self.packets.front(), Some((arrival, _)) if *arrival < now)
    }
}

#[derive(Default)]
pub(super) struct Network {
    /// By receiver. Each one has two per sender.
    channels: [[Channel; 2 * MACHINES]; MACHINES],
    /// No replication link opens before this time. Open links continue.
    pub(super) drops_connects_until: u64,
}

impl Network {
    pub(super) fn channel(&mut self, plane: Plane, from: usize, to: usize) -> &mut Channel {
        &mut self.channels[to][2 * from + plane as usize]
    }

    /// Whether Raft messages pass in both directions.
    pub(super) fn connects(&mut self, a: usize, b: usize, now: u64) -> bool {
        self.channel(Plane::Control, a, b).cut_until <= now
            && self.channel(Plane::Control, b, a).cut_until <= now
    }

    /// Takes a packet that has arrived, and returns it with its sender. `first` selects the channel that is tried first.
    pub(super) fn receive(&mut self, to: usize, now: u64, first: usize) -> Option<(usize, Packet)> {
        for offset in 0..2 * MACHINES {
            let index = (first + offset) % (2 * MACHINES);
            let channel = &mut self.channels[to][index];
            if !channel.packets.is_empty() && channel.cut_until <= now && channel.packets[0].0 <= now {
                return Some((index / 2, channel.packets.pop_front()?.1));
            }
        }
        None
    }
}
