//! All nodes restart, and one of them has a wrong clock. The ledger's records live for half an hour.

use std::fs;

use idem_protocol::control::Control;
use idem_testsuite::cluster::{Cluster, WITNESS};
use idem_testsuite::env::quick_or_long;
use idem_testsuite::files;
use idem_testsuite::ledger::Ledger;
use idem_testsuite::nodes::{Node, options, reboot, seconds_ahead, send, with_shifted_clock};
use idem_testsuite::process::Timeouts;
use idem_testsuite::wait::wait_until;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const ERRORS: [i64; 6] = [HOUR, -HOUR, 2 * DAY, -2 * DAY, 365 * DAY, -365 * DAY];

/// The node that the tests make the primary.
const ELECTED: usize = 0;

/// Reboots the machine of a stopped node with this error of its clock.
fn set_clock(node: &mut Node, error_seconds: i64) {
    reboot(node);
    node.options = with_shifted_clock(node.options.clone(), &format!("{error_seconds:+}"));
}

fn wait_for_stored_offset(node: &Node, seconds: i64) {
    wait_until("the node has stored its clock offset", || {
        let control = Control::decode(&fs::read(node.data.join("control")).unwrap());
        control.is_ok_and(|control| (control.clock_offset_ms / 1000 - seconds).abs() < 60)
    });
}

/// Completes some operations, and waits until the primary has them in a result file and a snapshot.
fn write_results(cluster: &Cluster) -> Ledger {
    let (primary, mut ledger) = (&cluster[cluster.wait_until_whole()], Ledger::default());
    ledger.steps(&mut primary.client(), 100, 5).unwrap();
    primary.save();
    assert!(!files::result_files(&primary.data).is_empty());
    ledger
}

/// Kills all nodes, and leaves [`ELECTED`] with the longest log. The other members then leave the next epoch to it.
fn kill_all(cluster: &Cluster) {
    cluster.wait_until_whole();
    cluster.switch_to(ELECTED);
    cluster.wait_until_whole();
    let (primary, others) = (&cluster[ELECTED], cluster.others(ELECTED));
    let mut client = primary.client();
    others.iter().for_each(|other| cluster[*other].pause());
    let end = primary.number("wal_lsn");
    send(&mut client, "INCR uncommitted");
    wait_until("the primary has synced the write", || {
        primary.number("wal_synced_lsn") > end
    });
    cluster.kill_together(0..3);
}

/// Asserts that the cluster has all records, and a time that is `lag_seconds` behind the true one.
#[track_caller]
fn check(cluster: &Cluster, ledger: &mut Ledger, lag_seconds: i64) {
    let primary = &cluster[cluster.primary()];
    ledger.check(&mut primary.client());
    let error_seconds = seconds_ahead(primary) + lag_seconds;
    assert!((-60..=1).contains(&error_seconds), "{error_seconds}");
    ledger.step(&mut primary.client(), 100).unwrap();
}

/// Restarts all nodes with this error on the machine `wrong`, until [`ELECTED`] wins. A busy machine can prevent that.
fn restart_all(cluster: &mut Cluster, ledger: &mut Ledger, wrong: usize, error_seconds: i64) {
    println!("the clock of node {wrong} is off by {error_seconds} s");
    let is_elected = (0..5).any(|_| {
        kill_all(cluster);
        set_clock(&mut cluster[wrong], error_seconds);
        cluster.nodes.iter_mut().for_each(Node::start);
        let primary = cluster.wait_until_whole();
        check(cluster, ledger, 0);
        primary == ELECTED
    });
    assert!(is_elected, "another node has won every election");
}

/// Each case has a machine and its error. The node stores that error as its offset, which is wrong after the correction.
fn survive(mut cluster: Cluster, quick_cases: Vec<(usize, i64)>) {
    let all_cases = (0..3).flat_map(|wrong| ERRORS.map(|error| (wrong, error)));
    let mut ledger = write_results(&cluster);
    for (wrong, error_seconds) in quick_or_long(quick_cases, all_cases.collect()) {
        restart_all(&mut cluster, &mut ledger, wrong, error_seconds);
        wait_for_stored_offset(&cluster[wrong], -error_seconds);
        restart_all(&mut cluster, &mut ledger, wrong, 0);
        wait_for_stored_offset(&cluster[wrong], 0);
    }
    cluster.stop_and_compare();
}

#[test]
#[ignore = "needs faketime"]
fn a_restart_of_three_data_nodes_with_one_wrong_clock_loses_nothing() {
    let cases = vec![(ELECTED, 2 * DAY), (ELECTED, -2 * DAY)];
    survive(Cluster::three(&options()), cases);
}

#[test]
#[ignore = "needs faketime"]
fn a_restart_with_a_witness_and_one_wrong_clock_loses_nothing() {
    let cases = vec![(ELECTED, HOUR), (WITNESS, 365 * DAY)];
    survive(Cluster::with_witness(&options()), cases);
}

#[test]
#[ignore = "needs faketime"]
fn two_voters_whose_clocks_differ_take_the_earlier_time() {
    let mut cluster = Cluster::three(&options());
    let mut ledger = write_results(&cluster);
    kill_all(&cluster);
    set_clock(&mut cluster[ELECTED], 2 * DAY);
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    cluster.set_timeouts(Timeouts::REAL);
    cluster.wait_for_members(2);
    cluster.set_timeouts(Timeouts::PATIENT);
    check(&cluster, &mut ledger, 0);
}

/// The wall clock of the witness is then two days ahead of the cluster's time, and would confirm the wrong clock.
#[test]
#[ignore = "needs faketime"]
fn a_witness_votes_for_the_time_of_a_cluster_that_is_behind() {
    let mut cluster = Cluster::of(Cluster::nodes(&options())).witness();
    cluster
        .nodes
        .iter_mut()
        .for_each(|node| set_clock(node, -2 * DAY));
    let mut cluster = cluster.start();
    let mut ledger = write_results(&cluster);
    for index in 0..3 {
        cluster[index].stop();
        set_clock(&mut cluster[index], 0);
        cluster[index].start();
        cluster.wait_until_whole();
        wait_for_stored_offset(&cluster[index], -2 * DAY);
    }
    kill_all(&cluster);
    set_clock(&mut cluster[ELECTED], 2 * DAY);
    let cluster = cluster.start();
    check(&cluster, &mut ledger, 2 * DAY);
}

#[test]
#[ignore = "needs faketime"]
fn a_node_removes_nothing_before_it_has_the_time_of_the_cluster() {
    let mut cluster = Cluster::three(&options());
    let mut ledger = write_results(&cluster);
    let [wrong, _] = cluster.others(ELECTED);
    cluster[wrong].settle_behind(&cluster[cluster.primary()]);
    cluster[wrong].save();
    assert!(!files::result_files(&cluster[wrong].data).is_empty());
    kill_all(&cluster);

    // The server removes the result files of a log that it has given up when they expire.
    let node = &mut cluster[wrong];
    let (copy, diverged) = (node.dir.path().join("copy"), node.data.join("diverged/1-1"));
    files::copy(&node.data, &copy);
    files::copy(&copy, &diverged);
    let results = [files::result_files(&node.data), files::result_files(&diverged)].concat();
    set_clock(node, 365 * DAY);
    node.start();
    assert!(seconds_ahead(node) > 364 * DAY, "faketime has no effect");
    let key = ledger.completed_key().unwrap();
    assert!(node.ask(&format!("IDEM {key} INSPECT")).contains("completed"));

    for other in cluster.others(wrong) {
        cluster[other].start();
    }
    cluster.wait_until_whole();
    check(&cluster, &mut ledger, 0);
    for file in results {
        assert!(file.exists(), "{} is gone", file.display());
    }
    cluster.stop_and_compare();
}
