//! The procedures of an operator.

use idem_testsuite::cluster::{Cluster, Writers};
use idem_testsuite::ledger::Ledger;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl;

#[test]
#[ignore = "slow"]
fn a_single_server_with_data_becomes_a_cluster() {
    // The test checks which node is the first primary.
    let mut nodes = Cluster::nodes(&options().spilling());
    let mut ledger = Ledger::default();
    // The server is not the first of the list, and has used several epochs.
    for _ in 0..3 {
        nodes[1].start();
        ledger.steps(&mut nodes[1].client(), 100, 5).unwrap();
        nodes[1].stop();
    }
    let cluster = Cluster::of(nodes).start();
    assert_eq!(cluster.primary(), 1);
    let writers = Writers::start(&cluster);
    cluster.switch_to(0);
    ledger.check(&mut cluster[cluster.wait_until_whole()].client());
    writers.finish(&cluster);
}

#[test]
#[ignore = "slow"]
fn a_restore_founds_a_new_cluster_after_two_voters_are_lost() {
    // The survivor must be a member at the moment of the loss.
    let old = Cluster::three(&options().spilling());
    let writers = Writers::start(&old);
    let [survivor, _] = old.others(old.primary());
    // The survivor stops first, so its directory holds no more than the replies needed.
    old.kill_together([survivor].into_iter().chain(old.others(survivor)));
    let history = writers.stop();

    let nodes = Cluster::nodes(&options().busy());
    let restore = walctl::run(
        "restore",
        &old[survivor].data,
        &["--into", &nodes[2].data.to_string_lossy(), "--yes"],
    );
    assert_eq!(restore.code, 0, "{restore:?}");
    let new = Cluster::of(nodes).start();
    new.switch_to(0);
    history.check(&mut new[new.freeze_roles()].client());
    new.stop_and_compare();
}

#[test]
#[ignore = "slow"]
fn a_lost_primary_is_replaced_at_another_address_under_load() {
    let mut cluster = Cluster::three(&options().busy());
    let writers = Writers::start(&cluster);
    let lost = cluster.primary();
    let old_id = cluster[lost].info("cluster_node_id");
    cluster[lost].kill();
    // The old node keeps its port reserved, because writers still connect to it.
    let _old = std::mem::replace(&mut cluster[lost], Node::new("replacement", options().busy()));
    let addresses = cluster.nodes.each_ref().map(Node::cluster_address);
    cluster[lost].options = cluster[lost]
        .options
        .clone()
        .option("cluster-nodes", addresses.join(","));
    cluster[lost].start();
    let [survivor, _] = cluster.others(lost);
    // A node that truncates its log closes the connection, so NODES decides and not the reply.
    let lists = |word: &str| {
        cluster[survivor]
            .try_ask("NODES")
            .map(|nodes| nodes.contains(word))
    };
    wait_until("the new node is a voter", || {
        cluster[survivor].try_ask(&format!("NODES ADD {}", addresses[lost]));
        lists(&cluster[lost].address.to_string()) == Some(true)
    });
    writers.advance();
    wait_until("the lost node is removed", || {
        cluster[survivor].try_ask(&format!("NODES REMOVE {old_id}"));
        lists(&old_id) == Some(false)
    });
    cluster.freeze_roles();
    let history = writers.stop();
    cluster.switch_to(lost);
    history.check(&mut cluster[cluster.freeze_roles()].client());
    cluster.stop_and_compare();
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_loses_nothing() {
    let mut cluster = Cluster::three(&options().busy());
    let writers = Writers::start(&cluster);
    for index in 0..3 {
        // The last primary gets SIGTERM without a switchover.
        cluster.switch_to(2);
        cluster[index].stop();
        cluster[index].start();
        cluster.wait_until_whole();
        writers.advance();
        cluster.switch_to(index);
        writers.advance();
    }
    writers.finish(&cluster);
}
