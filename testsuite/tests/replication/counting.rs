//! With the default options, a replica counts once it has caught up, and the primary never forgets that by itself.

use idem_testsuite::pair::Pair;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use crate::replication::fixture::{Node, Proxy, Report, options, write_kib};

const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME idem";

#[track_caller]
fn pay(node: &Node, orders: std::ops::Range<u32>) {
    for order in orders {
        let commands = format!("IDEM order:{order} BEGIN f o 600000; IDEM order:{order} COMPLETE f o paid");
        assert_eq!(node.ask(&commands), "[acquired]; :1");
    }
}

#[track_caller]
fn assert_paid(node: &Node, orders: std::ops::Range<u32>) {
    for order in orders {
        let reply = node.ask(&format!("IDEM order:{order} BEGIN f retry 600000"));
        assert_eq!(reply, "[completed paid]", "order {order}");
    }
}

#[track_caller]
fn assert_refuses(primary: &Node) {
    primary.wait_for("sync_replicas_missing", "1");
    let reply = primary.ask("IDEM refused BEGIN f o 600000");
    assert!(reply.starts_with("-NOREPLICAS"), "{reply}");
}

#[track_caller]
fn assert_needs_force(replica: &Node) {
    replica.wait_for("promotion_needs_force", "1");
    let reply = replica.ask("REPLICAOF NO ONE");
    assert!(reply.starts_with("-ERR") && reply.contains("FORCE"), "{reply}");
    assert_eq!(replica.info("role"), "slave");
}

#[test]
fn a_default_pair_charges_no_order_twice_after_both_servers_have_died() {
    let mut pair = Pair::start(options());
    pay(&pair.primary, 0..1);
    pair.replica.kill();
    assert_refuses(&pair.primary);
    assert_eq!(Report::of([&pair.primary]).code, 2);
    pair.primary.kill();
    pair.replica.start();
    pair.promote();
    // The old primary returns, and neither server has a replica.
    pair.replica.start();
    assert_refuses(&pair.replica);
    pair.primary.kill_and_start();
    assert_refuses(&pair.primary);
    pair.start_replica_empty();
    assert_paid(&pair.primary, 0..1);
}

#[test]
fn a_primary_serves_and_names_no_primary_until_its_first_replica_has_caught_up() {
    let options = options().option("cluster-name", "idem");
    let mut primary = Node::primary(options.clone());
    pay(&primary, 0..1);
    let proxy = Proxy::to(primary.address);
    proxy.pause();
    let mut replica = Node::new("replica", options);
    let prepared = walctl::run(
        "init",
        &replica.data,
        &["--replicaof", &proxy.address.to_string()],
    );
    assert_eq!(prepared.code, 0);
    let copying = replica.start_without_waiting();
    proxy.wait_until_paused();
    pay(&primary, 1..2);
    primary.kill_and_start();
    pay(&primary, 2..3);
    assert_eq!(primary.ask(ASK), "nil");
    assert_eq!(primary.try_info("cluster_name"), None);
    Report::of([&primary]).assert_steps("alone", &["Start its replica"]);
    drop(copying);

    proxy.resume();
    replica.start();
    replica.catch_up(&primary);
    assert_eq!(primary.info("sync_replicas_stored"), "1");
    for node in [&primary, &replica] {
        assert_eq!(node.ask(ASK), format!("[127.0.0.1 {}]", primary.address.port()));
    }
    replica.follow(primary.address);
    wait_until("status is healthy", || Report::of([&primary, &replica]).code == 0);
}

/// The replica has once counted, and learns from its primary that it no longer does.
#[test]
fn a_replica_that_is_behind_needs_force_and_status_then_asks_for_a_merge() {
    let primary = Node::primary(options());
    let proxy = Proxy::to(primary.address);
    let mut replica = Node::replica(proxy.address, options());
    replica.catch_up(&primary);
    replica.kill();
    assert_eq!(primary.ask("CONFIG SET sync-replicas 0"), "OK");
    write_kib(&primary, 30_000);
    // The verdict travels behind the log that fills the sockets. The rest of the log never arrives.
    proxy.allow(20 << 20);
    replica.start();
    assert_needs_force(&replica);
    pay(&primary, 0..1);
    primary.kill();
    replica.kill_and_start();
    assert_needs_force(&replica);
    Report::of([&primary, &replica]).assert_steps("no-primary", &["Pause the workers", "FORCE", "merge OLD"]);
}

#[test]
fn serving_alone_ends_with_a_restart_or_when_a_replica_has_caught_up() {
    let mut pair = Pair::start(options());
    // A replica that is still connected must not end it, because the operator may be about to stop that replica.
    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 0"), "OK");
    assert_needs_force(&pair.replica);
    Report::of([&pair.primary]).assert_steps("alone", &["CONFIG SET sync-replicas 1"]);
    pay(&pair.primary, 0..1);
    pair.replica.kill();
    pay(&pair.primary, 1..2);
    Report::of([&pair.primary]).assert_steps("alone", &["Start a replica", "SINGLE"]);
    pair.primary.kill_and_start();
    assert_refuses(&pair.primary);

    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 0"), "OK");
    pay(&pair.primary, 2..3);
    pair.replica.start();
    pair.wait_until_whole();
    assert_eq!(pair.primary.ask("CONFIG GET sync-replicas"), "[sync-replicas 1]");
    pair.replica.kill();
    assert_refuses(&pair.primary);
}

#[test]
fn a_second_replica_raises_the_number_and_a_rebuilt_one_does_not() {
    let mut pair = Pair::start(options());
    pair.start_replica_empty();
    assert_eq!(pair.primary.info("sync_replicas"), "1");
    let second = Node::replica(pair.primary.address, options());
    second.catch_up(&pair.primary);
    pair.primary.kill_and_start();
    assert_eq!(pair.primary.info("sync_replicas"), "2");
    second.catch_up(&pair.primary);
    pair.wait_until_whole();

    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 1"), "OK");
    assert_needs_force(&pair.replica);
    assert_needs_force(&second);
    pair.replica.kill();
    second.wait_for("replica_is_counted", "1");
    pair.primary.kill_and_start();
    second.catch_up(&pair.primary);
    pay(&pair.primary, 0..1);

    // The retired replica has stored that it does not count.
    pair.primary.kill();
    pair.replica.start();
    assert_needs_force(&pair.replica);
    assert_eq!(pair.replica.ask("REPLICAOF NO ONE FORCE"), "OK");
    assert_refuses(&pair.replica);
}

#[test]
fn status_names_three_ways_on_and_one_makes_a_single_server_for_good() {
    let mut pair = Pair::start(options());
    assert!(
        pair.replica
            .ask("REPLICAOF NO ONE SINGLE")
            .contains("promote this replica first")
    );
    assert!(
        pair.primary
            .ask("REPLICAOF NO ONE SINGLE")
            .contains("stop it for good")
    );
    pair.replica.kill();
    assert_refuses(&pair.primary);
    let ways = [
        "replica back",
        "REPLICAOF NO ONE SINGLE",
        "CONFIG SET sync-replicas 0",
    ];
    Report::of([&pair.primary]).assert_steps("noreplicas", &ways);
    assert_eq!(pair.primary.ask("REPLICAOF NO ONE SINGLE"), "OK");
    pair.primary.kill_and_start();
    pay(&pair.primary, 0..1);
    assert_eq!(Report::of([&pair.primary]).code, 0);
    assert!(pair.primary.ask(ASK).starts_with("-ERR"));
}

#[test]
fn a_pair_stays_synchronous_when_its_option_is_removed() {
    let mut pair = Pair::start(options().option("sync-replicas", "1"));
    assert!(
        pair.primary
            .ask("REPLICAOF NO ONE SINGLE")
            .contains("remove that option")
    );
    pair.replica.kill();
    pair.primary.options = pair.primary.options.clone().without("sync-replicas");
    pair.primary.kill_and_start();
    assert_refuses(&pair.primary);
}

#[test]
fn status_asks_whether_the_old_primary_has_served_alone_until_the_pair_is_whole() {
    let mut pair = Pair::start(options());
    pair.replica.kill();
    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 0"), "OK");
    pay(&pair.primary, 0..100);
    pair.primary.kill();
    pair.replica.start();
    let [old, new] = pair.addresses();
    let question = format!("Has {old} served clients without {new},");
    let steps = [&question, "pause the workers", "If it has not", "--original"];
    Report::of([&pair.primary, &pair.replica]).assert_steps("no-primary", &steps);
    pair.promote();
    for _ in 0..2 {
        Report::of([&pair.primary, &pair.replica]).assert_steps("down", &steps);
        pair.primary.kill_and_start();
    }
    let saved = pair.replica.start_empty(new);
    pair.wait_until_whole();
    let merged = walctl::run("merge", saved, &["--to", &new.to_string(), "--original", "--yes"]);
    assert_eq!(merged.code, 0, "{merged:?}");
    assert_paid(&pair.primary, 0..100);
}

/// A replica that was away when another one took its place cannot know that, so only the question protects the later orders.
#[test]
fn the_question_covers_a_replica_that_was_replaced_while_it_was_down() {
    let mut pair = Pair::start(options());
    pair.replica.kill();
    assert_refuses(&pair.primary);
    let successor = Node::replica(pair.primary.address, options());
    successor.catch_up(&pair.primary);
    pay(&pair.primary, 0..1);
    successor.kill();
    pair.primary.kill();
    pair.replica.start();
    let steps = ["with another replica", "pause the workers", "--original"];
    Report::of([&pair.primary, &pair.replica]).assert_steps("no-primary", &steps);
    let steps = [
        &format!("{} does not answer either", successor.address),
        "Pause the workers",
    ];
    Report::of([&pair.primary, &pair.replica, &successor]).assert_steps("no-primary", &steps);
}

/// Returns the first pair, whose replica is down, and the replica that has taken its place. Order 0 is paid.
fn pair_and_successor(is_retired: bool) -> (Pair, Node) {
    let pair = Pair::start(options());
    if !is_retired {
        pair.replica.kill();
        assert_refuses(&pair.primary);
    }
    let successor = Node::replica(pair.primary.address, options());
    successor.catch_up(&pair.primary);
    if is_retired {
        pair.replica.kill();
        assert_refuses(&pair.primary);
        assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 1"), "OK");
    }
    pair.primary.wait_for("sync_replicas_missing", "0");
    pay(&pair.primary, 0..1);
    (pair, successor)
}

#[test]
fn an_old_primary_forms_no_second_pair_with_a_replica_that_was_replaced_or_retired() {
    for is_retired in [false, true] {
        let (mut old, successor) = pair_and_successor(is_retired);
        old.primary.kill();
        successor.promote();
        let third = Node::replica(successor.address, options());
        third.catch_up(&successor);
        successor.wait_for("sync_replicas_missing", "0");
        pay(&successor, 1..2);

        old.primary.start();
        old.replica.start();
        assert_needs_force(&old.replica);
        old.primary.wait_for_contacts("REPLICAS", &old.replica, 2);
        assert_eq!(old.replica.number("wal_lsn"), old.primary.number("wal_lsn"));
        assert_refuses(&old.primary);
        for node in [&old.primary, &old.replica] {
            assert_eq!(node.ask(ASK), "nil");
        }
        let status = Report::of([&old.primary, &old.replica]);
        assert!(status.text().contains("had taken its place"), "{}", status.text());
    }
}

#[test]
fn a_replaced_replica_counts_again_beside_its_successor_or_while_the_primary_serves_alone() {
    let (mut pair, _successor) = pair_and_successor(false);
    pair.replica.start();
    pair.primary.wait_for("sync_replicas_stored", "2");
    pair.wait_until_whole();
    pay(&pair.primary, 1..2);

    let (mut pair, mut successor) = pair_and_successor(false);
    successor.kill();
    assert_refuses(&pair.primary);
    pair.replica.start();
    pair.primary.wait_for("replicas_replaced", "1");
    assert_eq!(pair.primary.ask("CONFIG SET sync-replicas 0"), "OK");
    pair.primary.wait_for("sync_replicas", "1");
    pair.wait_until_whole();
    pay(&pair.primary, 1..2);
    // The two have now changed places.
    pair.replica.kill();
    assert_refuses(&pair.primary);
    successor.start();
    pair.primary.wait_for("replicas_replaced", "1");
}

#[test]
fn a_promoted_server_accepts_a_replica_that_it_had_replaced_in_an_earlier_term() {
    let (pair, successor) = pair_and_successor(false);
    let (mut replaced, mut pair) = (
        pair.replica,
        Pair {
            replica: successor,
            ..pair
        },
    );
    pair.switch();
    pair.wait_until_whole();
    pair.primary.kill();
    pair.promote();
    replaced.start();
    pair.replica = replaced;
    pair.wait_until_whole();
    assert_paid(&pair.primary, 0..1);
}

#[test]
fn a_demoted_primary_that_another_replica_has_replaced_does_not_count() {
    let mut pair = Pair::start(options());
    // The switch ends before the demoted server has followed.
    pair.replica.pause();
    pair.primary.follow(pair.replica.address);
    pair.primary.kill();
    pair.replica.resume();
    pair.promote();
    let spare = Node::replica(pair.primary.address, options());
    spare.catch_up(&pair.primary);
    spare.kill();
    assert_refuses(&pair.primary);
    pair.replica.start();
    pair.primary.wait_for("replicas_replaced", "1");
    assert_refuses(&pair.primary);
}

#[test]
fn status_still_asks_when_a_second_replica_already_follows_the_promoted_one() {
    let mut pair = Pair::start(options());
    let second = Node::replica(pair.primary.address, options());
    second.catch_up(&pair.primary);
    pair.wait_until_whole();
    pair.primary.kill();
    pair.promote();
    second.follow(pair.primary.address);
    second.catch_up(&pair.primary);
    pay(&pair.primary, 0..1);
    let status = Report::of([&pair.primary, &pair.replica, &second]);
    status.assert_steps("down", &["served clients without", "--original"]);
}

#[test]
fn of_a_primary_and_its_old_image_status_keeps_the_primary() {
    let mut pair = Pair::start(options());
    pay(&pair.primary, 0..5);
    pair.primary.stop();
    let image = pair.primary.dir.path().join("image");
    files::copy(&pair.primary.data, &image);
    pair.primary.start();
    pair.wait_until_whole();
    pay(&pair.primary, 5..105);
    pair.replica.kill();
    pair.replica.data = image;
    pair.replica.start();
    assert_refuses(&pair.primary);
    assert_refuses(&pair.replica);
    let keep = format!("Keep {}", pair.primary.address);
    for status in [
        Report::of([&pair.primary, &pair.replica]),
        Report::of([&pair.replica, &pair.primary]),
    ] {
        status.assert_steps("several-primaries", &[&keep]);
        assert!(!status.text().contains("merge"), "{}", status.text());
    }
}
