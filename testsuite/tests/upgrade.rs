//! Goal: a deployment of the previous release upgrades under load, and a failover meanwhile loses nothing.
//!
//! Method: real processes of both versions, whose replies the model judges. The nodes are patient, so a test also fails if a
//! node of either version waits for a timeout. The tests need the programs of [the previous release](binaries::previous), which
//! has an older format.

use std::process::Command;

use idem_testsuite::cluster::{Cluster, WITNESS, Writers};
use idem_testsuite::ledger::Ledger;
use idem_testsuite::nodes::{Node, options, outrun_the_log, stop_and_compare};
use idem_testsuite::process::{IdemdOptions, binaries, program};
use idem_testsuite::shards::{Shards, key_in};
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use crate::backup::fetch::Fetch;

/// The words with which the previous release refuses a directory or a primary.
const REFUSAL: &str = "this version reads only format";

fn previous() -> IdemdOptions {
    options().binary(binaries::previous("idemd"))
}

fn previous_walctl(command: &str, node: &Node, flags: &[&str]) -> program::Output {
    let mut walctl = Command::new(binaries::previous("walctl"));
    program::run(walctl.arg(command).arg(&node.data).args(flags), b"")
}

fn idemctl(arguments: &str) -> program::Output {
    program::run(Command::new(binaries::idemctl()).args(arguments.split(' ')), b"")
}

/// Starts this build on the node's directory. A running server gets SIGTERM first.
fn upgrade(node: &mut Node) {
    if node.is_running() {
        node.stop();
    }
    node.options = node.options.clone().binary(binaries::idemd());
    node.start();
}

/// The step of a rolling restart, with its check.
fn upgrade_node(cluster: &mut Cluster, index: usize, writers: &Writers) {
    upgrade(&mut cluster[index]);
    cluster.wait_until_whole();
    writers.advance();
    let address = cluster[index].address;
    let status = idemctl(&format!(
        "status {address} --wait --nodes-only --allow-differences"
    ));
    assert_eq!(status.code, Some(0), "{status:?}");
}

/// A synchronous pair of the previous release, the primary first.
fn previous_pair() -> [Node; 2] {
    let options = previous().spilling().option("sync-replicas", "1");
    let [mut primary, mut replica] = ["a", "b"].map(|name| Node::new(name, options.clone()));
    let address = primary.address.to_string();
    for (node, flags) in [
        (&mut primary, &[][..]),
        (&mut replica, &["--replicaof", &address]),
    ] {
        assert_eq!(previous_walctl("init", node, flags).code, Some(0));
        node.start();
    }
    primary.wait_for("sync_replicas_missing", "0");
    [primary, replica]
}

fn finish_pair(writers: Writers, primary: &Node, replica: &Node) {
    writers.advance();
    writers.stop().check(&mut primary.client());
    stop_and_compare(primary, replica);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_a_cluster_upgrades_in_the_documented_order() {
    let mut cluster = Cluster::three(&previous().spilling());
    let writers = Writers::start(&cluster);
    let old = cluster.primary();
    let backup = Fetch::start(&cluster.addresses(), &cluster[0].dir.path().join("backup"), "");
    backup.assert_follows(&cluster[old]);
    for index in cluster.others(old) {
        upgrade_node(&mut cluster, index, &writers);
    }
    let failover = idemctl(&format!("failover {}", cluster[old].address));
    assert_eq!(failover.code, Some(0), "{failover:?}");
    cluster[old].wait_for_link_error(REFUSAL);
    writers.advance();
    upgrade_node(&mut cluster, old, &writers);
    backup.assert_follows(&cluster[cluster.primary()]);
    drop(backup);
    writers.finish(&cluster);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_a_cluster_survives_each_change_of_its_primary_during_the_upgrade() {
    let mut cluster = Cluster::three(&previous().spilling());
    let writers = Writers::start(&cluster);
    let [upgraded, _] = cluster.others(cluster.primary());
    upgrade_node(&mut cluster, upgraded, &writers);
    cluster[upgraded].wait_for_log("could not follow it");

    for end in [Node::kill, Node::stop, Node::kill, Node::stop] {
        let old = cluster.primary();
        end(&cluster[old]);
        assert_ne!(cluster.successor_of(old), upgraded);
        writers.advance();
        cluster[old].start();
        cluster.wait_until_whole();
    }

    // The older primary does not know that the target has to decline.
    let (primary, target) = (&cluster[cluster.primary()], cluster[upgraded].address);
    let epoch = primary.number("cluster_epoch");
    wait_until("the switchover has changed the register", || {
        let reply = primary.try_ask(&format!("FAILOVER TO {} {}", target.ip(), target.port()));
        assert_ne!(reply.as_deref(), Some("OK"));
        primary.number("cluster_epoch") > epoch
    });
    let old = cluster.wait_until_whole();
    assert!(cluster[old].number("cluster_epoch") >= epoch + 2);
    assert!(!cluster[upgraded].logs().contains("the primary accepts commands"));
    writers.advance();

    let second = cluster.others(old).into_iter().find(|index| *index != upgraded);
    upgrade_node(&mut cluster, second.unwrap(), &writers);
    cluster[old].kill();
    cluster.successor_of(old);
    writers.advance();
    cluster[old].start();
    cluster[old].wait_for_link_error(REFUSAL);
    writers.advance();
    upgrade_node(&mut cluster, old, &writers);
    writers.finish(&cluster);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_with_a_witness_the_upgraded_node_replaces_a_dead_primary() {
    let mut cluster = Cluster::with_witness(&previous().spilling());
    let writers = Writers::start(&cluster);
    let old = cluster.primary();
    let upgraded = 1 - old;
    for index in [WITNESS, upgraded] {
        upgrade_node(&mut cluster, index, &writers);
    }
    cluster[old].kill();
    assert_eq!(cluster.successor_of(old), upgraded);
    writers.advance();
    upgrade_node(&mut cluster, old, &writers);
    writers.finish(&cluster);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_an_older_shard_finds_the_primary_of_an_upgraded_one() {
    let mut shards = Shards::created(&[3, 1], &previous());
    let writers = shards.writers();
    for index in 0..3 {
        upgrade(&mut shards[0].nodes_mut()[index]);
        shards[0].cluster().wait_until_whole();
        writers.advance();
    }
    let key = key_in("k", &shards[0].record().owned.to_string());
    for index in 0..3 {
        shards[0].cluster().switch_to(index);
        wait_until("the older shard redirects to the new primary", || {
            let reply = shards[1].primary().ask(&format!("GET {key}"));
            reply.starts_with("-MOVED") && reply.ends_with(&shards[0].primary().address.to_string())
        });
    }
    upgrade(&mut shards[1].nodes_mut()[0]);
    shards.check(writers);
    shards.stop_and_verify();
}

#[test]
#[ignore = "needs the previous release"]
fn gate_a_pair_upgrades_in_the_documented_order() {
    let mut pair = previous_pair();
    let writers = Writers::on(&pair, Writers::KEYS);
    let [primary, replica] = &mut pair;
    upgrade(replica);
    writers.advance();

    let switch = format!("failover {} --to {}", primary.address, replica.address);
    let refused = idemctl(&switch);
    assert!(
        refused.code == Some(2) && refused.stderr.contains("older log format"),
        "{refused:?}"
    );
    assert_eq!([primary.info("role"), replica.info("role")], ["master", "slave"]);
    writers.advance();

    upgrade(primary);
    writers.advance();
    let switched = idemctl(&switch);
    assert_eq!(switched.code, Some(0), "{switched:?}");
    finish_pair(writers, replica, primary);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_an_asynchronous_pair_becomes_synchronous() {
    let mut primary = Node::new("a", previous());
    assert_eq!(previous_walctl("init", &primary, &[]).code, Some(0));
    primary.start();
    let mut pair = [Node::replica(primary.address, previous()), primary];
    let writers = Writers::on(&pair, Writers::KEYS);
    let [replica, primary] = &mut pair;
    upgrade(replica);
    writers.advance();
    assert!(replica.ask("REPLICAOF NO ONE").contains("FORCE"));
    upgrade(primary);
    replica.wait_for("replica_is_counted", "1");
    replica.kill();
    primary.kill_and_start();
    assert_eq!(primary.info("sync_replicas_missing"), "1");
    replica.start();
    finish_pair(writers, primary, replica);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_the_upgraded_replica_of_a_pair_replaces_a_dead_primary() {
    let mut pair = previous_pair();
    let writers = Writers::on(&pair, Writers::KEYS);
    let [old, new] = &mut pair;
    upgrade(new);
    writers.advance();
    old.kill();
    new.promote();

    old.wipe();
    let prepared = previous_walctl("init", old, &["--replicaof", &new.address.to_string()]);
    assert_eq!(prepared.code, Some(0));
    let refused = old.start_without_waiting();
    refused.logged(REFUSAL);
    new.wait_for_log("upgrade the replica");
    drop(refused);
    upgrade(old);
    finish_pair(writers, new, old);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_a_replica_and_a_backup_copy_a_snapshot_of_the_previous_release() {
    let primary = Node::primary(previous().spilling());
    Ledger::default().steps(&mut primary.client(), 100, 5).unwrap();
    primary.spill();
    outrun_the_log(&primary);
    let replica = Node::replica(primary.address, options());
    let backup = primary.dir.path().join("backup");
    Fetch::start(&[primary.address], &backup, "").assert_follows(&primary);
    for copy in [&replica.data, &backup] {
        assert!(!files::snapshots(copy).is_empty() && !files::result_files(copy).is_empty());
    }
    assert_eq!(walctl::verify_deep(&backup).code, 0);
    stop_and_compare(&primary, &replica);
}

#[test]
#[ignore = "needs the previous release"]
fn gate_the_previous_release_refuses_an_upgraded_directory() {
    let mut node = Node::primary(previous());
    assert_eq!(node.ask("IDEM k BEGIN f o 600000"), "[acquired]");
    upgrade(&mut node);
    assert_eq!(node.ask("IDEM k COMPLETE f o receipt"), ":1");
    node.kill();
    for has_control_file in [true, false] {
        if !has_control_file {
            std::fs::remove_file(node.data.join("control")).unwrap();
        }
        let before = files::tree(&node.data);
        let refusal = node.refused_start_with(&previous());
        assert!(refusal.stderr.contains(REFUSAL), "{refusal:?}");
        assert!(previous_walctl("verify", &node, &[]).stdout.contains("FOREIGN"));
        assert!(files::tree(&node.data) == before);
    }
}
