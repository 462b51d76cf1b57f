//! Each event that can lose records sets the horizon before the next command, and no other event moves it.
//!
//! The contract's cases cover flushes. `cluster::old_copies` covers FAILOVER FORCE, and `shards::adoption` an adoption.

use idem_testsuite::cluster::Cluster;
use idem_testsuite::nodes::{Node, options};
use idem_testsuite::shards::{Shards, key_in};
use idem_testsuite::walctl;

/// An operation of an hour ago. Only the horizon can cause doubt about it.
pub(crate) fn begin_old(node: &Node, key: &str) -> String {
    node.ask(&format!(
        "IDEM {key} BEGIN f o 86400000 HOLD 600000 KEEP AGE 3600000"
    ))
}

/// The horizon's time and cause.
fn horizon(node: &Node) -> (u64, String) {
    (node.number("idem_horizon_ms"), node.info("idem_horizon_cause"))
}

/// The horizon has `cause`, and puts an older operation in doubt, but not a new one.
pub(crate) fn assert_recent_horizon(node: &Node, cause: &str, key: &str) {
    assert_eq!(horizon(node).1, cause);
    assert_eq!(begin_old(node, &format!("{{{key}}}old-{cause}")), "[pending]");
    let new = format!("IDEM {{{key}}}new-{cause} BEGIN f o 86400000 HOLD 600000 KEEP AGE 0");
    assert_eq!(node.ask(&new), "[acquired]");
}

#[test]
fn a_new_server_has_a_horizon_that_restarts_and_snapshots_keep() {
    let mut node = Node::primary(options());
    assert_recent_horizon(&node, "new_deployment", "k");
    for change in ["PING", "HORIZON SET 7200000", "HORIZON CLEAR"] {
        node.ask(change);
        let expected = horizon(&node);
        node.kill_and_start();
        assert_eq!(horizon(&node), expected, "{change}");
        node.save();
        node.stop();
        node.start();
        assert_eq!(horizon(&node), expected, "{change}, from a snapshot");
    }
    assert_eq!(begin_old(&node, "k"), "[acquired]");
}

#[test]
fn only_the_first_start_after_a_restore_sets_the_horizon() {
    let old = Node::primary(options());
    old.ask("HORIZON CLEAR");
    let mut new = Node::new("restored", options());
    let restored = walctl::run("restore", &old.data, &["--into", new.data.to_str().unwrap()]);
    assert_eq!(restored.code, 0);
    // The old primary serves until the restored one starts.
    assert_eq!(begin_old(&old, "lost"), "[acquired]");
    old.ask("HORIZON SET 0");
    let (last_served_ms, _) = horizon(&old);
    old.kill();
    new.start();
    assert_eq!(begin_old(&new, "lost"), "[pending]");
    assert_recent_horizon(&new, "restore", "k");
    let first = horizon(&new);
    assert!(first.0 >= last_served_ms);
    new.kill_and_start();
    assert_eq!(horizon(&new), first);
}

#[test]
fn a_restored_cluster_has_a_horizon_on_every_node() {
    let old = Node::primary(options());
    old.ask("HORIZON CLEAR");
    old.stop();
    let nodes = Cluster::nodes(&options());
    let restored = walctl::run("restore", &old.data, &["--into", nodes[1].data.to_str().unwrap()]);
    assert_eq!(restored.code, 0);
    let cluster = Cluster::of(nodes).start();
    assert_recent_horizon(&cluster[cluster.wait_until_whole()], "restore", "k");
    cluster.wait_until_whole();
    assert!((0..3).all(|index| horizon(&cluster[index]) == horizon(&cluster[1])));
}

#[test]
fn the_promotion_of_a_replica_sets_the_horizon() {
    let old = Node::primary(options());
    old.ask("HORIZON CLEAR");
    old.promote();
    assert_eq!(old.ask("HORIZON"), "nil", "a primary is not promoted");
    let mut new = Node::replica(old.address, options());
    new.catch_up(&old);
    assert_eq!(new.ask("HORIZON"), "nil");
    assert!(new.ask("HORIZON CLEAR").starts_with("-READONLY"));
    new.promote();
    old.follow(new.address);
    old.catch_up(&new);
    assert_recent_horizon(&new, "promotion", "k");
    let promoted = horizon(&new);
    assert_eq!(horizon(&old), promoted);
    new.remove_replicaof();
    new.kill_and_start();
    old.catch_up(&new);
    assert_eq!(horizon(&new), promoted);
}

#[test]
fn a_restart_or_a_kill_sets_no_horizon() {
    let mut node = Node::primary(options());
    node.ask("HORIZON CLEAR");
    node.stop();
    node.start();
    assert_eq!(node.ask("HORIZON"), "nil");
    node.kill_and_start();
    assert_eq!(node.ask("HORIZON"), "nil", "the last run has synced every write");
}

#[test]
#[ignore = "slow"]
fn a_failover_keeps_the_horizon_and_the_kept_records() {
    let mut cluster = Cluster::three(&options());
    let old = cluster.primary();
    assert_recent_horizon(&cluster[old], "new_deployment", "k");
    cluster[old].ask("HORIZON SET 7200000");
    assert_eq!(begin_old(&cluster[old], "kept"), "[acquired]");
    let (expected, record) = (horizon(&cluster[old]), cluster[old].ask("PEXPIRETIME kept"));
    cluster[old].kill();
    cluster.allow_failover(old);
    cluster[old].start();
    let new = cluster.wait_until_whole();
    assert_eq!(
        (horizon(&cluster[new]), cluster[new].ask("PEXPIRETIME kept")),
        (expected, record)
    );
    assert_eq!(begin_old(&cluster[new], "other"), "[acquired]");
    cluster.stop_and_compare();
}

#[test]
fn a_move_takes_the_later_horizon_unless_the_target_had_no_slots() {
    let shards = Shards::start(&[1, 1], &options());
    shards.create(&[0]);
    shards.add(1);
    let (source, target) = (shards[0].primary(), shards[1].primary());
    let [kept, young, doubtful] =
        [("kept", "0"), ("young", "0"), ("doubtful", "1")].map(|(key, slot)| key_in(key, slot));
    source.ask("HORIZON CLEAR");
    assert_eq!(begin_old(source, &kept), "[acquired]");
    shards.move_slots(0, 1, "0");
    assert_eq!(
        target.ask(&format!("HORIZON; PEXPIRETIME {kept}")),
        "nil; :281474976710655"
    );
    assert_eq!(begin_old(target, &young), "[acquired]");

    source.ask("HORIZON SET 0");
    shards.move_slots(0, 1, "1");
    assert_eq!(begin_old(target, &doubtful), "[pending]");
    let later = horizon(target);
    source.ask("HORIZON SET 7200000");
    shards.move_slots(0, 1, "2");
    assert_eq!(horizon(target), later);
    shards.stop_and_verify();
}
