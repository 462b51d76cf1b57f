//! Replacing, adding and removing voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use idem_cluster::register::VoterChange;
use idem_protocol::NodeId;

use super::harness::{Cluster, until};
use crate::FILE_NAME;
use crate::log::{Endpoint, Membership, StoredMembership};
use crate::message::Phase;
use crate::state::State;
use crate::voters::Planner;

#[test]
fn every_node_can_be_replaced_in_turn() {
    let mut cluster = Cluster::formed();
    for node in cluster.roles() {
        cluster.make_primary((node + 1) % 3);
        cluster.wipe(node);
        cluster.nodes[node].config.must_join = true;
        // The replaced file still has the addresses.
        cluster.nodes[node].config.nodes.clear();
        cluster.start(&[node]);
        cluster.await_voters(&[0, 1, 2]);
        cluster.change_register(node);
    }
}

#[test]
fn a_replacement_survives_a_second_wipe_and_a_new_leader() {
    let mut cluster = Cluster::formed();
    for is_promoted in [false, true] {
        let [leader, other, node] = cluster.roles();
        cluster.make_primary(other);
        cluster.nodes[leader].write_ms.store(100, Relaxed);
        cluster.wipe(node);
        cluster.start(&[node]);
        let id = cluster.id(node);
        until(|| match cluster.gossip(leader).phase {
            Phase::Formed(state, _) if is_promoted => state.is_voter(id),
            Phase::Formed(state, _) => state.endpoints().contains_key(&id),
            Phase::Forming(_) => false,
        });
        cluster.wipe(node);
        cluster.stop(leader);
        cluster.start(&[leader, node]);
        cluster.await_voters(&[0, 1, 2]);
        until(|| cluster.image(node).raft.unwrap().known.endpoints().len() == 3);
    }
}

#[test]
fn a_replaced_directory_that_returns_gets_its_place_back() {
    let mut cluster = Cluster::formed();
    cluster.stop(2);
    let (old, path) = (cluster.id(2), cluster.nodes[2].config.dir.join(FILE_NAME));
    let old_file = std::fs::read(&path).unwrap();
    cluster.wipe(2);
    cluster.start(&[2]);
    cluster.await_voters(&[0, 1, 2]);
    cluster.stop(2);
    std::fs::write(&path, old_file).unwrap();
    cluster.nodes[2].config.node = old;
    cluster.start(&[2]);
    cluster.await_voters(&[0, 1, 2]);
    cluster.stop(1);
    cluster.change_register(2);
}

#[test]
fn a_follower_adds_a_node_and_the_leader_removes_itself() {
    let mut cluster = Cluster::formed();
    let [leader, a, b] = cluster.roles();
    cluster.make_primary(a);
    let new = cluster.add_machine();
    cluster.start(&[new]);
    until(|| cluster.gossip(new).hears.len() == 3);
    assert_eq!(cluster.image(new).raft, None);
    cluster.add(b, new).unwrap();
    cluster.await_voters(&[0, 1, 2, new]);
    assert!(cluster.add(b, new).unwrap_err().contains("already a voter"));
    assert!(cluster.remove(new, a).unwrap_err().contains("it is the primary"));

    cluster.remove(leader, leader).unwrap();
    cluster.await_voters(&[a, b, new]);
    until(|| cluster.gossip(leader).hears.is_empty());
    assert!(cluster.add(a, leader).unwrap_err().contains("was removed"));
    cluster.stop(b);
    cluster.remove(new, b).unwrap();
    cluster.change_register(new);
    assert!(cluster.add(a, b).unwrap_err().contains("unreachable"));
}

/// `kinds` has a `d` for each data node and a `w` for each witness, in upper case if the node is reachable.
#[track_caller]
fn check_rejection(kinds: &str, change: VoterChange, expected: &str) {
    let (mut nodes, mut reachable) = (BTreeMap::new(), BTreeSet::new());
    for (number, kind) in (1..).zip(kinds.chars()) {
        nodes.insert(
            NodeId([number; 16]),
            Endpoint {
                address: format!("a:{number}").parse().unwrap(),
                is_witness: "wW".contains(kind),
            },
        );
        reachable.extend(kind.is_uppercase().then_some(NodeId([number; 16])));
    }
    let nodes = StoredMembership {
        log_id: None,
        membership: Membership::of_voters(nodes),
    };
    let planner = Planner {
        state: &State {
            nodes,
            ..State::default()
        },
        contacts: &BTreeMap::new(),
        reachable: &reachable,
        is_primary_acting: true,
    };
    let reason = planner.step_of(&change).err().unwrap_or("accepted".to_owned());
    assert!(reason.contains(expected), "{reason}");
}

#[test]
fn the_leader_rejects_changes_that_would_stop_the_cluster() {
    let remove_first = || VoterChange::Remove(NodeId([1; 16]));
    check_rejection("dDD", remove_first(), "accepted");
    check_rejection("DDW", remove_first(), "accepted");
    check_rejection("DDd", remove_first(), "no majority");
    check_rejection("DD", remove_first(), "at least two voters");
    check_rejection("DWW", remove_first(), "fewer than the minimum");
    check_rejection("DDDDDD", VoterChange::Add("new:1".parse().unwrap()), "accepted");
    check_rejection("DDDDDDD", VoterChange::Add("new:1".parse().unwrap()), "at most 7");
}
