//! A node stops or starts while the other two are healthy.

use std::process::Command;

use idem_testsuite::cluster::{Cluster, WITNESS};
use idem_testsuite::nodes::{Node, options, reboot, seconds_ahead, with_shifted_clock};
use idem_testsuite::process::program;
use idem_testsuite::wait::wait_until;

#[test]
#[ignore = "needs faketime"]
fn a_primary_that_restarts_with_a_fast_clock_expires_nothing() {
    let mut cluster = Cluster::three(&options().spilling());
    assert_eq!(cluster[cluster.primary()].ask("ONCE key 1800000"), ":1");
    for hours in 1..=6 {
        let old = cluster.wait_until_whole();
        let options = with_shifted_clock(cluster[old].options.clone(), &format!("+{hours}h"));
        cluster[old].options = options;
        cluster[old].kill();
        reboot(&cluster[old]);
        cluster[old].start();
        let new = &cluster[cluster.wait_until_whole()];
        assert_eq!(new.ask("ONCE key 1800000"), ":0");
        assert!(seconds_ahead(new) <= 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_running_copy_of_a_member_acknowledges_nothing() {
    let mut cluster = Cluster::three(&options().spilling());
    let primary = cluster.primary();
    let [member, _] = cluster.others(primary);
    cluster[member].stop();
    let mut copy = Node::new("copy", options());
    program::try_run(
        Command::new("cp")
            .arg("-aT")
            .args([&cluster[member].data, &copy.data]),
    )
    .unwrap();
    copy.start();
    wait_until("the copy explains its state", || {
        copy.server().stderr().contains("stays passive")
    });
    cluster[primary].wait_for("connected_slaves", "1");
    cluster[member].start();
    assert_eq!(cluster[cluster.wait_until_whole()].ask("SET key value"), "OK");
    assert_eq!(copy.info("master_link_status"), "down");
    assert!(copy.number("wal_lsn") < cluster[member].number("wal_lsn"));
}

#[test]
fn info_shows_a_stopped_witness() {
    let cluster = Cluster::with_witness(&options().spilling());
    cluster[0].wait_for("cluster_voters_down", "0");
    cluster[WITNESS].stop();
    cluster[0].wait_for("cluster_voters_down", "1");
}

#[test]
#[ignore = "slow"]
fn sigterm_moves_the_primary_without_a_failover_timeout() {
    let mut cluster = Cluster::three(&options().spilling());
    // An overloaded machine can exceed the time limit of one switchover.
    let has_moved = (0..5).any(|_| {
        let old = cluster.wait_until_whole();
        cluster[old].stop();
        let has_moved = cluster
            .others(old)
            .iter()
            .any(|other| cluster[*other].info("role") == "master");
        cluster[old].start();
        has_moved
    });
    assert!(has_moved);
    cluster.stop_and_compare();
}
