//! The decisions of a node that does not belong to a cluster yet.
//!
//! Each listed node derives the same *plan*, the cluster's first state, from the gossip of all nodes, and stores it. A node
//! enters the cluster when all nodes have stored its plan, or when another node has entered. Until then, a wiped node
//! only changes the plan. Afterwards no other plan can complete, because a node that has entered stores no plan.
//!
//! Nodes without their volumes look like new ones. A node without `auto_init` therefore stores no plan whose founder lacks
//! data, and one such node keeps an empty cluster from forming.

use std::collections::BTreeMap;

use idem_cluster::register::Register;
use idem_protocol::NodeId;
use idem_transport::NodeAddress;

use crate::log::{Endpoint, LogId, Membership, StoredMembership};
use crate::message::{Forming, Phase};
use crate::peers::Contacts;
use crate::state::{Incarnation, State, VOTERS_MAX, voter};

const NO_DATA: &str = "\
forming the cluster: no node has data. If the data exists, stop the nodes and mount their volumes. \
If it is lost, stop one data node, and run `walctl restore BACKUP --into DIR` there. Only for a new deployment, run \
`walctl init DIR` instead. See restore.md";

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Wait(String),
    Refuse(String),
    Store(State),
    Enter(State),
}

/// A node without a cluster.
#[derive(Clone, Copy)]
pub(crate) struct Applicant<'a> {
    pub id: NodeId,
    pub endpoint: &'a Endpoint,
    pub forming: &'a Forming,
}

pub(crate) fn decide(own: Applicant<'_>, contacts: &Contacts, auto_init: bool) -> Decision {
    let list = &own.forming.list;
    let (mut present, mut missing) = (Vec::new(), Vec::new());
    for address in list {
        match contacts.get(address) {
            _ if *address == own.endpoint.address => present.push(own),
            None => missing.push(address.to_string()),
            Some(Err(reason)) => missing.push(format!("{address} ({reason})")),
            Some(Ok(peer)) => match &peer.phase {
                Phase::Formed(state, _) => return meet(own, address, state),
                Phase::Forming(forming) if forming.list != *list => {
                    let theirs = Vec::from_iter(forming.list.iter().map(ToString::to_string)).join(",");
                    missing.push(format!("{address} (its cluster-nodes are different: {theirs:?})"));
                }
                Phase::Forming(forming) => present.push(Applicant {
                    id: peer.id,
                    endpoint: &peer.endpoint,
                    forming,
                }),
            },
        }
    }
    let with_data: Vec<String> = present
        .iter()
        .filter(|node| node.forming.has_data)
        .map(|node| node.endpoint.address.to_string())
        .collect();
    if with_data.len() > 1 {
        let reason = format!(
            "cannot form a cluster: {} have data, but only one node may. \
             Keep the restored or newest data, and give the other nodes new directories. `walctl merge` can read their old ones",
            with_data.join(" and ")
        );
        return if own.forming.has_data {
            Decision::Refuse(reason)
        } else {
            Decision::Wait(reason)
        };
    }
    if !missing.is_empty() {
        return Decision::Wait(format!("forming the cluster: waiting for {}", missing.join(", ")));
    }
    if let Some(node) = present.iter().find(|node| node.forming.must_join) {
        return Decision::Wait(format!(
            "forming the cluster: {} belonged to a cluster, and waits for a node that has its register. If no such node is left, see repair.md",
            node.endpoint.address
        ));
    }
    if !list.contains(&own.endpoint.address) {
        return Decision::Wait(format!(
            "waiting for a cluster: cluster-nodes does not list {}",
            own.endpoint.address
        ));
    }
    match plan(&present) {
        Err(reason) => Decision::Refuse(format!("cannot form a cluster: {reason}")),
        Ok(_) if with_data.is_empty() && !auto_init => Decision::Wait(NO_DATA.to_owned()),
        Ok(plan) if own.forming.plan.as_ref() != Some(&plan) => Decision::Store(plan),
        Ok(plan) => match present.iter().find(|node| node.forming.plan != own.forming.plan) {
            Some(node) => Decision::Wait(format!(
                "forming the cluster: waiting for {} to agree; its log says why",
                node.endpoint.address
            )),
            None => Decision::Enter(plan),
        },
    }
}

/// The first state of a cluster of these nodes, which are in the order of the list.
fn plan(present: &[Applicant<'_>]) -> Result<State, String> {
    let nodes: BTreeMap<NodeId, Endpoint> = present
        .iter()
        .map(|node| (node.id, node.endpoint.clone()))
        .collect();
    if nodes.len() < present.len() {
        return Err(
            "two nodes have the same id. Start with an empty directory instead of a copied one".to_owned(),
        );
    }
    if nodes.len() > VOTERS_MAX {
        return Err(format!("list at most {VOTERS_MAX} nodes in cluster-nodes"));
    }
    let data_nodes: Vec<_> = present.iter().filter(|node| !node.endpoint.is_witness).collect();
    let [first, _, ..] = &data_nodes[..] else {
        return Err(
            "it needs at least two data nodes. Start at least two nodes without --witness".to_owned(),
        );
    };
    let founder = data_nodes
        .iter()
        .find(|node| node.forming.has_data)
        .unwrap_or(first);
    let voters: Vec<_> = nodes.iter().map(|(id, node)| voter(*id, node)).collect();
    let ids: Vec<u8> = nodes.keys().flat_map(|id| id.0).collect();
    Ok(State {
        incarnation: Incarnation {
            cluster: founder.forming.log_cluster,
            founders_crc: crc32fast::hash(&ids),
        },
        applied: LogId::default(),
        register: Register::first(founder.id, &voters),
        nodes: StoredMembership {
            log_id: Some(LogId::default()),
            membership: Membership::of_voters(nodes),
        },
    })
}

/// The listed node `peer` already belongs to a cluster.
fn meet(own: Applicant<'_>, peer: &NodeAddress, state: &State) -> Decision {
    let (cluster, address) = (state.incarnation.cluster, &own.endpoint.address);
    let is_voter = state.is_voter(own.id);
    if is_voter && own.forming.plan.is_none() {
        Decision::Refuse(format!(
            "this node is a voter of cluster {cluster}, but has lost its Raft file. \
             Start this node with an empty directory; it then joins as a new node"
        ))
    } else if own.forming.has_data && !(is_voter && own.forming.log_cluster == cluster) {
        // This directory may be the only good one, and the node cannot tell.
        Decision::Refuse(format!(
            "this node has data, and cluster {cluster} has formed without that data. Keep this directory. If it was restored or \
             repaired to replace that cluster, stop the old node {}, give that node a new directory, and start both again. \
             `walctl merge` can then read the old node's directory. If that cluster must stay, `walctl merge` this directory \
             into it instead, and give this node a new one. See restore.md",
            peer.client
        ))
    } else if is_voter {
        Decision::Enter(state.clone())
    } else if state
        .voter_at(address)
        .is_some_and(|old| state.register.members.contains(&old))
    {
        Decision::Wait(format!(
            "this directory is empty, but the node at {address} is a member of cluster {cluster}. Check that its volume is \
             mounted. This node replaces the member once another member is the primary. If most nodes have lost their data, \
             run `walctl repair DIR --new-cluster` on the survivor; see repair.md"
        ))
    } else if state.voter_at(address).is_some() {
        Decision::Wait(format!(
            "waiting to replace the node at {address} in cluster {cluster}; this needs a majority of its voters. \
             If most of them are lost, run `walctl repair DIR --new-cluster` on the survivor; see repair.md"
        ))
    } else {
        Decision::Wait(format!(
            "cluster {cluster} has no node at {address}; waiting for `NODES ADD {address}` on one of its nodes"
        ))
    }
}

/// Both the leader and the invited node check whether the node may join the cluster of `state`.
pub(crate) fn check_invitation(node: Applicant<'_>, state: &State) -> Result<(), &'static str> {
    let mut listed = node
        .forming
        .list
        .iter()
        .filter(|address| **address != node.endpoint.address)
        .peekable();
    if node.forming.has_data {
        Err("it has data. Start it with an empty directory")
    } else if state.is_voter(node.id) {
        Err("it has the id of a voter. Start it with an empty directory")
    } else if listed.peek().is_some() && !listed.any(|address| state.voter_at(address).is_some()) {
        Err("its cluster-nodes list no other node of this cluster. Correct that option")
    } else {
        Ok(())
    }
}
