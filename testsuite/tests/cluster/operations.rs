//! The procedures of an operator.

use idem_testsuite::cluster::{Cluster, Writers};
use idem_testsuite::ledger::Ledger;
use idem_testsuite::nodes::Node;
use idem_testsuite::walctl;

use crate::support::{patient, quick, switch_to};

#[test]
fn a_single_server_with_data_becomes_a_cluster() {
    let mut nodes = Cluster::nodes(&patient());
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
    switch_to(&cluster, 0);
    ledger.check(&mut cluster[cluster.settle()].client());
    writers.finish(&cluster);
}

#[test]
fn a_restore_founds_a_new_cluster_after_two_voters_are_lost() {
    let old = Cluster::three(&patient());
    let writers = Writers::start(&old);
    let [survivor, _] = old.others(old.primary());
    // The survivor stops first, so its directory holds no more than the replies needed.
    old[survivor].kill();
    old.others(survivor)
        .iter()
        .map(|lost| &old[*lost])
        .for_each(Node::kill);
    let history = writers.stop();

    let nodes = Cluster::nodes(&patient());
    let restore = walctl::run(
        "restore",
        &old[survivor].data,
        &["--into", &nodes[2].data.to_string_lossy(), "--yes"],
    );
    assert_eq!(restore.code, 0, "{restore:?}");
    let new = Cluster::of(nodes).start();
    switch_to(&new, 0);
    history.check(&new[new.settle()]);
    new.stop_and_compare();
}

#[test]
fn a_rolling_restart_loses_nothing() {
    let mut cluster = Cluster::three(&quick());
    let writers = Writers::start(&cluster);
    for index in 0..3 {
        // The last primary gets SIGTERM without a switchover.
        switch_to(&cluster, 2);
        cluster[index].stop();
        cluster[index].start();
        cluster.wait_until_whole();
        writers.advance();
    }
    writers.finish(&cluster);
}
