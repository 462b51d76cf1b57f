//! The replication links of a cluster node: which role an incoming link gets, and which acks count.

use idem_link::{LinkEvent, NodeList, SourceRole};
use idem_protocol::NodeId;

use super::ClusterNode;
use crate::role::downstream::{Downstream, Peer};
use crate::role::effect::{Effect, Level};
use crate::role::event::LinkId;
use crate::role::local::Local;

impl ClusterNode {
    pub(in crate::role) fn accept(
        &mut self,
        link: LinkId,
        node: Option<NodeId>,
        downstream: &mut Downstream,
        local: &mut Local,
    ) {
        let is_primary = self.service().is_some();
        let (peer, role, cluster) = match node.filter(|node| self.is_data_node(*node)) {
            Some(node) => {
                // A data node is exempt from the link limit, so it gets only one link.
                downstream.close("it has connected again", local, |old| {
                    old.peer == Peer::DataNode(node)
                });
                let role = if is_primary {
                    SourceRole::ClusterPrimary
                } else {
                    SourceRole::Replica(self.upstream().map(|upstream| upstream.address().clone()))
                };
                (Peer::DataNode(node), role, None)
            }
            None => {
                let role = match self.overview(local).living_primary() {
                    Some(_) if is_primary => SourceRole::Primary,
                    primary => SourceRole::Replica(primary.map(|voter| voter.address.clone())),
                };
                let voters = NodeList::new(self.topology.voters.iter().map(|voter| voter.address.clone()));
                // A replaced primary cannot confirm a new read index, so it never makes an external replica resync.
                let read_index = self.require_read_index().unwrap_or(0);
                // The log of a witness or of an empty node has a provisional cluster id.
                (
                    Peer::External { read_index },
                    role,
                    Some((voters, self.topology.cluster)),
                )
            }
        };
        downstream.insert(link, peer);
        local.emit(Effect::Serve { link, role, cluster });
    }

    pub(in crate::role) fn link_event(
        &mut self,
        link: LinkId,
        event: LinkEvent,
        downstream: &mut Downstream,
        local: &mut Local,
    ) {
        if let Some(upstream) = self.upstream_mut().filter(|upstream| upstream.owns(link)) {
            if upstream.receive(link, event, local) {
                self.coordinator.receive_heartbeat();
            }
        } else if let LinkEvent::Joined { node, address, .. } = &event
            && self.topology.voter(*node).is_some()
            && downstream.peer(link) != Some(Peer::DataNode(*node))
        {
            // Such a link would replace the node's own link, and pass for that node in REPLICAS.
            let text = format!(
                "rejecting the replica {address}: it has the id of a cluster node. Give it an empty directory"
            );
            local.emit(Effect::LogLink(Level::Warn, text));
            downstream.remove(link, local);
        } else if let Some((node, progress)) = downstream.receive(link, event, local) {
            self.coordinator.acknowledge(node, progress);
        }
    }

    pub(in crate::role) fn disconnect(&mut self, node: NodeId) {
        self.coordinator.disconnect(node);
    }
}
