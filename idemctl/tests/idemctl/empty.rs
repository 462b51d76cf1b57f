//! `status` and the nodes name the way on when directories are empty, and never advise emptying the wrong one.

use std::process::Command;

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::process::Daemon;
use idem_harness::wait::{TIMEOUT, wait_until};
use idem_harness::walctl;

use crate::support::{IDEMCTL, idemctl};

#[track_caller]
fn wait_for_advice(asked: &Node, advice: &str) -> String {
    let mut text = String::new();
    wait_until(&format!("status says `{advice}`"), || {
        text = idemctl(asked, "status ADDR").stdout;
        text.contains(advice)
    });
    assert!(!text.contains("peer port"), "{text}");
    text
}

#[test]
fn every_node_leads_to_the_survivor_of_two_lost_disks() {
    let mut cluster = Cluster::three(&options());
    cluster.kill_together(0..3);
    cluster.nodes[..2].iter().for_each(Node::wipe);
    cluster.nodes.iter_mut().for_each(Node::start);
    let advice = format!(
        "stop {}, run `walctl repair DIR --new-cluster`",
        cluster[2].address
    );
    for node in &cluster.nodes {
        let text = wait_for_advice(node, &advice);
        assert!(
            text.contains("mount") && !text.contains("walctl init") && !text.contains("--force"),
            "{text}"
        );
    }
}

#[test]
fn nodes_without_any_data_get_three_ways() {
    let mut cluster = Cluster::of(Cluster::nodes(&options().without("auto-init")));
    cluster.nodes.iter_mut().for_each(Node::start);
    let text = wait_for_advice(&cluster[1], "walctl init");
    assert!(
        text.contains("mount") && text.contains("walctl restore"),
        "{text}"
    );
}

#[test]
fn a_wait_for_a_new_cluster_advises_no_restore() {
    let mut cluster = Cluster::of(Cluster::nodes(&options().option("auto-init", "no")));
    assert_eq!(walctl::run("init", &cluster[0].data, &[]).code, 0);
    cluster[1].start();
    cluster[1].wait_for("cluster_state", "forming");
    let status =
        Daemon::start(Command::new(IDEMCTL).args(["status", &cluster[1].address.to_string(), "--wait"]));
    status.logged("waiting: no-primary");
    cluster[2].start();
    // The node with the log comes last, so until then, every running node is empty.
    let text = wait_for_advice(&cluster[2], &format!("Start {}, and keep", cluster[0].address));
    cluster[0].start();
    assert_eq!(
        status.wait_exit(TIMEOUT).and_then(|status| status.code()),
        Some(0)
    );
    for text in [text, status.stderr()] {
        assert!(!text.contains("walctl") && !text.contains("restore.md"), "{text}");
    }
    // On a busy machine, a state can last long enough to get a line of its own.
    assert!(status.stderr().lines().count() <= 4, "{}", status.stderr());
}

#[test]
fn an_old_node_that_returns_during_a_restore_is_the_one_to_stop() {
    let mut cluster = Cluster::three(&options());
    assert_eq!(cluster[cluster.primary()].ask("SET k v"), "OK");
    cluster.kill_together(0..3);
    cluster.nodes[..2].iter().for_each(Node::wipe);
    let restored = cluster[0].data.to_str().unwrap();
    assert_eq!(
        walctl::run("restore", &cluster[2].data, &["--yes", "--into", restored]).code,
        0
    );
    cluster.nodes.iter_mut().for_each(Node::start);

    assert_eq!(cluster[0].server().wait_exit(TIMEOUT).code(), Some(2));
    let advice = format!("stop the old node {}", cluster[2].address);
    wait_until("the restored node names the old one", || {
        cluster[0].logs().contains(&advice)
    });
    for text in [cluster[0].logs(), wait_for_advice(&cluster[1], &advice)] {
        assert!(
            text.contains("walctl merge") && !text.contains("with an empty directory"),
            "{text}"
        );
    }
    cluster[2].stop();
    cluster[2].wipe();
    cluster[2].start();
    cluster[0].start();
    assert_eq!(cluster[cluster.wait_until_whole()].ask("GET k"), "v");
}

/// A copied configuration must not lead a command to another cluster.
#[test]
fn the_list_of_an_empty_node_leads_only_to_its_own_cluster() {
    let stranger = Node::primary(options());
    let mut nodes = Cluster::nodes(&options());
    nodes[1].address = stranger.address;
    let mut cluster = Cluster::of(nodes);
    cluster[0].start();
    let text = wait_for_advice(&cluster[0], "no-primary");
    assert!(!text.contains(&stranger.address.to_string()), "{text}");
}
