//! The first start of a cluster.

use idem_cluster::register::Register;

use super::harness::{Cluster, until, wait};
use crate::message::{Forming, Phase};
use crate::{FILE_NAME, read_identity};

#[track_caller]
fn assert_refused(cluster: &Cluster, node: usize, expected: &str) {
    let reason = wait(|| cluster.seen(node).refusal);
    assert!(reason.contains(expected), "{reason}");
    // The server exits at once.
    cluster.stop(node);
}

/// A node decides before it gossips that it hears its peers, and a stop completes its writes.
#[track_caller]
fn assert_no_plan(cluster: &Cluster, node: usize) {
    until(|| cluster.gossip(node).hears.len() == 2);
    cluster.stop(node);
    let image = cluster.image(node);
    assert_eq!(
        (image.plan, image.raft, cluster.seen(node).refusal),
        (None, None, None)
    );
}

#[test]
fn the_founder_is_the_node_with_data_or_the_first_data_node() {
    for (has_data, founder) in [(false, 1), (true, 2)] {
        let mut cluster = Cluster::new();
        cluster.nodes[0].config.is_witness = true;
        cluster.nodes[2].config.has_data = has_data;
        cluster.start(&[0, 1, 2]);
        for node in 0..3 {
            let topology = cluster.topology(node);
            assert_eq!(topology.cluster, cluster.nodes[founder].config.log_cluster);
            assert_eq!(
                topology.register,
                Register::first(cluster.id(founder), &topology.voters)
            );
            assert_eq!(topology.register.minimum, 1);
            let identity = read_identity(&cluster.nodes[node].config.dir).unwrap().unwrap();
            assert_eq!(
                (identity.node, identity.cluster),
                (cluster.id(node), Some(topology.cluster))
            );
        }
    }
}

#[test]
fn a_restart_or_a_wipe_after_a_stored_plan_gives_one_cluster() {
    for (node, is_wiped) in [(0, true), (1, true), (2, true), (1, false)] {
        let mut cluster = Cluster::new();
        cluster.cut(0, &[2]);
        cluster.start(&[0, 1, 2]);
        until(|| {
            matches!(
                cluster.gossip(1).phase,
                Phase::Forming(Forming { plan: Some(_), .. })
            )
        });
        if is_wiped {
            cluster.wipe(node)
        } else {
            cluster.stop(node)
        }
        cluster.heal();
        cluster.start(&[node]);
        cluster.await_voters(&[0, 1, 2]);
        assert_eq!(cluster.topology(1).register.primary, cluster.id(0));
        cluster.change_register(node);
    }
}

#[test]
fn both_nodes_with_data_are_refused() {
    let mut cluster = Cluster::new();
    cluster.nodes[..2]
        .iter_mut()
        .for_each(|node| node.config.has_data = true);
    cluster.start(&[0, 1]);
    assert_refused(&cluster, 1, "only one node may");
    assert_refused(&cluster, 0, "only one node may");
}

#[test]
fn one_data_node_is_refused() {
    let mut cluster = Cluster::new();
    cluster.nodes[1..]
        .iter_mut()
        .for_each(|node| node.config.is_witness = true);
    cluster.start(&[0, 1, 2]);
    assert_refused(&cluster, 0, "at least two data nodes");
}

#[test]
fn a_voter_without_its_file_and_a_new_node_with_data_are_refused() {
    let mut cluster = Cluster::formed();
    cluster.stop(2);
    std::fs::remove_file(cluster.nodes[2].config.dir.join(FILE_NAME)).unwrap();
    cluster.start(&[2]);
    assert_refused(&cluster, 2, "has lost its Raft file");
    cluster.wipe(2);
    cluster.nodes[2].config.has_data = true;
    cluster.start(&[2]);
    assert_refused(&cluster, 2, "has formed without that data");
}

#[test]
fn a_different_list_or_a_node_that_must_join_prevents_forming() {
    for must_join in [false, true] {
        let mut cluster = Cluster::new();
        cluster.nodes[2].config.must_join = must_join;
        if !must_join {
            cluster.nodes[2].config.nodes.reverse();
        }
        cluster.start(&[0, 1, 2]);
        assert_no_plan(&cluster, 0);
    }
}

#[test]
fn two_wiped_nodes_do_not_form_a_second_cluster() {
    let mut cluster = Cluster::formed();
    cluster.wipe(0);
    cluster.wipe(1);
    cluster.start(&[0, 1]);
    assert_no_plan(&cluster, 0);
}
