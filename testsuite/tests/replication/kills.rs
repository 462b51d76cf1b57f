//! After SIGKILL of either node under load, the replica continues at the end of its log.

use idem_testsuite::process::IdemdOptions;
use idem_testsuite::rng::Rng;
use idem_testsuite::walctl;

use crate::replication::fixture::{Load, Node, asynchronous, quick_or_long, stop_and_compare};

/// Frequent snapshots let kills hit them too.
fn with_snapshots() -> IdemdOptions {
    asynchronous().busy().option("snapshot-wal-bytes", "512kb")
}

fn stop_load_and_check(load: Load, primary: &Node, replica: &Node) {
    let acknowledged = load.stop();
    replica.catch_up(primary);
    let found: u64 = replica.ask("GET batches").parse().expect("a counter");
    assert!(
        found >= acknowledged,
        "the replica has {found} of {acknowledged} batches"
    );
    assert!(replica.diverged().is_empty());
    println!("{acknowledged} batches, {} log bytes", replica.info("wal_lsn"));
}

#[test]
#[ignore = "slow"]
fn a_killed_replica_needs_no_second_copy() {
    let primary = Node::primary(with_snapshots());
    let load = Load::start(&primary);
    let mut replica = Node::replica(primary.address, with_snapshots());
    let mut rng = Rng::new(replica.dir.seed());
    for _ in 0..quick_or_long(20, 200) {
        load.advance(rng.below(20));
        replica.kill();
        load.advance(rng.below(10));
        replica.start();
        assert_eq!(replica.server().ready().role, "replica");
        replica.wait_for("master_link_status", "up");
    }
    stop_load_and_check(load, &primary, &replica);
    assert_eq!(primary.number("sync_full"), 1);
    assert_eq!(replica.number("wal_epoch"), 1);
    stop_and_compare(&primary, &replica);
}

#[test]
#[ignore = "slow"]
fn a_replica_follows_a_killed_primary_across_epochs() {
    let mut primary = Node::primary(with_snapshots());
    let mut replica = Node::replica(primary.address, with_snapshots());
    let load = Load::start(&primary);
    let mut rng = Rng::new(primary.dir.seed());
    let kills = quick_or_long(10, 100);
    for _ in 0..kills {
        load.advance(rng.between(10, 40));
        primary.kill_and_start();
        replica.catch_up(&primary);
        assert_eq!(replica.number("wal_epoch"), primary.server().ready().epoch);
        assert_eq!(primary.number("sync_full"), 0);
        assert_eq!(primary.number("sync_partial_ok"), 1);
    }
    // The replica's own snapshots and control file must agree with the epochs that it received.
    replica.kill_and_start();
    stop_load_and_check(load, &primary, &replica);
    stop_and_compare(&primary, &replica);
    assert_eq!(
        walctl::dump(&replica.data, &["--opcode", "48"]).lines.len(),
        kills + 1
    );
}

#[test]
fn a_replica_starts_without_its_primary_and_catches_up_over_several_epochs() {
    let mut primary = Node::primary(asynchronous().busy());
    primary.ask("SELECT 9; SET k old");
    let mut replica = Node::replica(primary.address, asynchronous().busy());
    let lsn = primary.number("wal_lsn");
    replica.stop();
    for _ in 0..3 {
        primary.kill_and_start();
        primary.ask("SELECT 9; INCR restarts");
    }
    primary.stop();
    replica.start();
    assert_eq!(replica.server().ready().lsn, lsn);
    assert_eq!(replica.ask("GET k; SELECT 9; GET k"), "nil; OK; old");
    primary.start();
    stop_and_compare(&primary, &replica);
    assert!(replica.diverged().is_empty());
}
