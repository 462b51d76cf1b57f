//! A replica stores all databases of its primary. Its own `databases` option limits only what clients can select.

use crate::replication::fixture::{Node, options, stop_and_compare};

fn start_with_all_databases(node: &mut Node) {
    node.options = options().port(node.address.port());
    node.start();
}

#[test]
fn a_replica_with_fewer_databases_keeps_all_of_them_across_restarts() {
    let primary = Node::primary(options());
    primary.ask("SELECT 9; SET in-snapshot 1; SAVE; SELECT 12; SET in-log 1");
    let mut replica = Node::replica(primary.address, options().option("databases", "2"));
    // The first restart loads the primary's snapshot. The second loads the replica's own.
    for round in 1..=2 {
        replica.catch_up(&primary);
        primary.ask("MULTI; INCR n; SELECT 15; INCR n; EXEC");
        replica.catch_up(&primary);
        replica.kill_and_start();
        assert_eq!(
            replica.ask("SELECT 15; KEYS *; GET n; SAVE"),
            format!("-ERR DB index is out of range; [n]; {round}; OK")
        );
    }
    replica.stop();
    start_with_all_databases(&mut replica);
    assert_eq!(
        replica.ask("SELECT 9; GET in-snapshot; SELECT 15; GET n"),
        "OK; 1; OK; 2"
    );
    replica.catch_up(&primary);
    assert_eq!(primary.number("sync_full"), 1);
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_promoted_replica_restarts_only_with_enough_databases() {
    let old = Node::primary(options());
    let mut new = Node::replica(old.address, options().option("databases", "2"));
    assert_eq!(old.ask("SELECT 9; SET k v"), "OK; OK");
    new.catch_up(&old);
    new.promote_to_single();
    assert_eq!(
        new.ask("SET after 1; SELECT 9"),
        "OK; -ERR DB index is out of range"
    );
    new.stop();
    let failure = new.refused_start();
    assert_eq!(failure.code(), 2);
    assert!(
        failure.stderr.contains("--databases 10 or more"),
        "{}",
        failure.stderr
    );
    start_with_all_databases(&mut new);
    assert_eq!(new.ask("SELECT 9; GET k"), "OK; v");
    old.follow(new.address);
    stop_and_compare(&new, &old);
}
