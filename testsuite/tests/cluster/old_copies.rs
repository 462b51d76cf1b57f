//! Empty and outdated directories beside a witness, and the runbook's ways out of `conflict`.

use std::fs;

use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::process::Timeouts;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use crate::merge::support::{assert_stored, merge};

const A: usize = 0;
const B: usize = 1;

fn begin(node: &Node, key: &str) -> String {
    node.ask(&format!("IDEM {key} BEGIN f o 600000"))
}

fn cluster() -> Cluster {
    let cluster = Cluster::with_witness(&options().spilling());
    cluster.switch_to(A);
    cluster
}

#[test]
#[ignore = "slow"]
fn the_only_member_heals_when_its_volume_is_mounted_again() {
    let mut cluster = cluster();
    cluster[B].kill();
    cluster.wait_for_members(1);
    assert_eq!(begin(&cluster[A], "k"), "[acquired]");
    cluster[A].kill();
    let volume = cluster[A].dir.path().join("volume");
    fs::rename(&cluster[A].data, &volume).unwrap();
    // B and the witness form a majority, which could replace A.
    cluster[B].start();
    cluster[B].wait_for("cluster_members", "1");
    cluster[A].start();
    // A node logs only a condition that has lasted for half a second, which is the time that a replacement takes.
    cluster[A].wait_for_log("this directory is empty, but the node at");
    assert!(cluster.nodes.iter().all(|node| begin(node, "k").starts_with('-')));
    cluster[A].kill();
    cluster[A].wipe();
    fs::rename(&volume, &cluster[A].data).unwrap();
    cluster[A].start();
    assert!(begin(&cluster[cluster.wait_until_whole()], "k").contains("pending"));
    cluster.stop_and_compare();
}

#[test]
#[ignore = "slow"]
fn a_replaced_directory_that_returns_gets_its_place_back() {
    let mut cluster = cluster();
    assert_eq!(begin(&cluster[A], "k"), "[acquired]");
    cluster[B].kill();
    let volume = cluster[B].dir.path().join("volume");
    fs::rename(&cluster[B].data, &volume).unwrap();
    cluster[B].start();
    cluster.wait_until_whole();
    cluster[B].kill();
    cluster[B].wipe();
    fs::rename(&volume, &cluster[B].data).unwrap();
    cluster[B].start();
    assert!(begin(&cluster[cluster.wait_until_whole()], "k").contains("pending"));
    cluster.stop_and_compare();
}

/// A has granted the key `lost` and is down. B runs from a copy that lacks it, and waits.
fn with_an_old_copy() -> Cluster {
    let mut cluster = cluster();
    cluster[B].pause();
    let copy = files::tree(&cluster[B].data);
    cluster[B].resume();
    cluster.wait_until_whole();
    assert_eq!(begin(&cluster[A], "lost"), "[acquired]");
    cluster[A].settle();
    cluster.kill_together([A, B]);
    files::restore(&cluster[B].data, &copy);
    cluster[B].start();
    // B reports its wait only after the failover timeout.
    cluster[B].set_timeouts(Timeouts::REAL);
    cluster[B].wait_for("cluster_waits_for_member", "1");
    assert!(begin(&cluster[B], "lost").starts_with('-'));
    cluster
}

#[test]
#[ignore = "slow"]
fn an_old_copy_waits_for_its_partner() {
    let mut cluster = with_an_old_copy();
    cluster[A].start();
    assert!(begin(&cluster[cluster.wait_until_whole()], "lost").contains("pending"));
    cluster.stop_and_compare();
}

/// B has been forced, and has granted the key `new`. Also returns the first lsn at which the logs differ.
fn in_conflict() -> (Cluster, String) {
    let mut cluster = with_an_old_copy();
    assert_eq!(cluster[B].ask("FAILOVER FORCE"), "OK");
    assert_eq!(begin(&cluster[cluster.primary()], "new"), "[acquired]");
    crate::horizon::assert_recent_horizon(&cluster[B], "forced_failover", "k");
    cluster[A].start();
    cluster[A].wait_for("cluster_state", "conflict");
    let reply = cluster[A].ask("GET k");
    assert!(
        reply.starts_with("-NOREPLICAS This node is in conflict"),
        "{reply}"
    );
    assert!(cluster[A].diverged().is_empty());
    wait_until("the primary shows the conflict", || {
        cluster[B].ask("NODES").contains("conflict")
    });
    cluster[A].kill_and_start();
    cluster[A].wait_for("cluster_state", "conflict");
    let diff = walctl::run("diff", &cluster[A].data, &[cluster[B].data.to_str().unwrap()]);
    let lsn = diff.last()["first_lsn"]
        .as_u64()
        .unwrap_or_else(|| panic!("{diff:?}"));
    (cluster, lsn.to_string())
}

fn keys_from(dir: &std::path::Path, lsn: &str) -> Vec<String> {
    let dump = walctl::dump(dir, &["--from-lsn", lsn]);
    dump.lines
        .iter()
        .filter_map(|line| Some(line["key"].as_str()?.to_owned()))
        .collect()
}

#[test]
#[ignore = "slow"]
fn the_runbook_keeps_the_running_side_of_a_conflict() {
    let (mut cluster, lsn) = in_conflict();
    cluster[A].stop();
    let aside = cluster[A].dir.path().join("other-side");
    fs::rename(&cluster[A].data, &aside).unwrap();
    assert_eq!(keys_from(&aside, &lsn), ["lost"]);
    assert_stored(&merge(&aside, &cluster[B], "--original"), 0, 0, 1);
    cluster[A].start();
    let primary = &cluster[cluster.wait_until_whole()];
    assert!(
        ["new", "lost"]
            .iter()
            .all(|key| begin(primary, key).contains("pending"))
    );
    cluster.stop_and_compare();
}

#[test]
#[ignore = "slow"]
fn the_runbook_keeps_the_side_that_reports_the_conflict() {
    let (mut cluster, lsn) = in_conflict();
    cluster.nodes.iter().for_each(Node::stop);
    let aside = |node: &Node| node.dir.path().join("old");
    cluster
        .nodes
        .iter()
        .for_each(|node| fs::rename(&node.data, aside(node)).unwrap());
    // The last two keys have probed the horizon.
    let keys = ["new", "{k}old-forced_failover", "{k}new-forced_failover"];
    assert_eq!(keys_from(&aside(&cluster[B]), &lsn), keys);
    let restore = walctl::run(
        "restore",
        aside(&cluster[A]),
        &["--yes", "--into", cluster[A].data.to_str().unwrap()],
    );
    assert_eq!(restore.code, 0, "{restore:?}");
    cluster = cluster.start();
    assert!(begin(&cluster[cluster.primary()], "lost").contains("pending"));
    cluster.stop_and_compare();
}
