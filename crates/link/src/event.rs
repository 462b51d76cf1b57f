//! The reports of a link to its owner.

use std::time::Instant;

use idem_protocol::repl::Hello;
use idem_protocol::{Address, Epoch, Lsn, NodeId, UnixMs};

use crate::error::LinkError;
use crate::history::newest_epoch;
use crate::node_list::NodeList;
use crate::progress::Progress;

/// A report from either end of a link. A link with an observer reports only [`LinkEvent::BackedUp`] and its end.
#[derive(Debug)]
pub enum LinkEvent {
    /// On the primary: the replica has accepted the stream.
    Joined {
        /// The id of the replica's data directory.
        node: NodeId,
        /// The address on which it serves clients.
        address: Address,
        /// The replica makes a full copy, so its acks do not count.
        is_copying: bool,
        /// The replica had a log when it connected.
        had_log: bool,
    },
    /// On the primary: the replica has sent an ack.
    Acknowledged(Progress),
    /// On the primary: whether the replica's disk is nearly full.
    LacksSpace(bool),
    /// On the primary: the observer with this id has synced every record that a reply had revealed at this time.
    BackedUp(NodeId, Instant),
    /// On the replica: the primary continues the local log.
    Following {
        /// The primary's id.
        node: NodeId,
        /// The address by which the primary names itself, if it knows its host.
        address: Option<Address>,
        /// The primary's epoch.
        epoch: Epoch,
        /// The end of the primary's log.
        end: Lsn,
        /// The voters, if the primary serves this node as an external replica of its cluster.
        nodes: NodeList,
    },
    /// On the replica: a heartbeat with the primary's clock.
    Heartbeat(UnixMs),
    /// On the replica: whether the primary counts it.
    Counted(bool),
    /// On the replica: a full copy has begun, for this reason.
    Copying(String),
    /// On the replica: the copy is complete and can be committed.
    Copied,
    /// The link has failed. This is its last event.
    Ended(LinkError),
}

impl LinkEvent {
    /// The report for [`FollowerStep::Continue`](crate::follower::FollowerStep::Continue) from `primary`.
    pub fn following(primary: &Hello) -> LinkEvent {
        let (address, nodes) = NodeList::split(&primary.address);
        LinkEvent::Following {
            node: primary.node,
            address: address.parse().ok(),
            epoch: newest_epoch(primary),
            end: primary.durable,
            nodes,
        }
    }
}
