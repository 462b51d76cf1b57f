//! With `sync-replicas`, no client sees a record before enough replicas have it on disk.

use std::time::{Duration, Instant};

use idem_testsuite::ledger::Ledger;
use idem_testsuite::process::Timeouts;
use idem_testsuite::process::{Client, ClientError, IdemdOptions, Strace};
use idem_testsuite::wait::wait_until;

use crate::replication::fixture::{
    Node, Proxy, assert_waits, asynchronous, options, pair, pair_with, proxied_pair, proxied_pair_with,
    receive, send, stop_and_compare, text,
};

const REQUIRE_REPLICA: &str = "CONFIG SET sync-replicas 1";
/// A reply waits for its replica for `failover_ms`.
pub(super) const SHORT_TIMEOUTS: Timeouts = Timeouts {
    member_ms: 200,
    failover_ms: 300,
    ..Timeouts::PATIENT
};

pub(crate) fn synchronous() -> IdemdOptions {
    options().option("sync-replicas", "1")
}

#[track_caller]
fn assert_refuses(primary: &Node) {
    for command in ["IDEM refused BEGIN f o 1000", "GET k", "DBSIZE"] {
        let reply = primary.ask(command);
        assert!(reply.starts_with("-NOREPLICAS"), "{command}: {reply}");
    }
}

#[track_caller]
fn assert_closed(client: &mut Client) {
    let reply = client.receive();
    assert!(matches!(reply, Err(ClientError::Closed)), "{reply:?}");
}

/// Sends `commands` on a new connection, and waits until the primary has synced their records.
fn send_and_sync(primary: &Node, commands: &str) -> Client {
    let (mut client, before) = (primary.client(), primary.number("wal_lsn"));
    send(&mut client, commands);
    wait_until("the primary has synced the write", || {
        primary.number("wal_synced_lsn") > before
    });
    client
}

#[test]
#[ignore = "needs strace"]
fn a_replica_counts_only_after_its_sync() {
    const DELAY: Duration = Duration::from_millis(300);
    let primary = Node::primary(options());
    let replica = Node::replica(primary.address, options());
    replica.catch_up(&primary);
    assert_eq!(primary.ask(REQUIRE_REPLICA), "OK");
    let delay = format!("fdatasync:delay_enter={}", DELAY.as_micros());
    let strace = Strace::attach(
        replica.server().pid(),
        &replica.dir.path().join("trace"),
        &[&delay],
    );
    let begun = Instant::now();
    assert_eq!(primary.ask("SET k 1"), "OK");
    assert!(begun.elapsed() >= DELAY, "the reply did not wait");
    drop(strace);
    stop_and_compare(&primary, &replica);
}

#[test]
fn every_reply_that_reveals_an_unreplicated_write_waits_on_every_connection() {
    let (primary, proxy, replica) = proxied_pair();
    primary.ask("SET old v; SET deleted v; IDEM op BEGIN f o 600000");
    replica.catch_up(&primary);
    assert_eq!(primary.ask(REQUIRE_REPLICA), "OK");
    proxy.pause();
    let writer = send_and_sync(&primary, "SET k v; DEL deleted; IDEM op COMPLETE f o r");
    let mut waiting = vec![(writer, 3, "OK; :1; :1")];
    for (commands, replies) in [
        ("INCR n; PING; INCR n; GET n", ":1; PONG; :2; 2"),
        ("GET k", "v"),
        ("GET deleted", "nil"),
        ("KEYS k", "[k]"),
        ("IDEM op BEGIN f p 1000", "[completed r]"),
        ("SET c 1; QUIT", "OK; OK"),
    ] {
        let mut client = primary.client();
        let count = send(&mut client, commands);
        waiting.push((client, count, replies));
    }
    let mut client = primary.client();
    for command in [
        "GET old",
        "PING",
        "INFO",
        "ROLE",
        "CONFIG GET port",
        "MULTI",
        "SET d 1",
    ] {
        assert_eq!(
            client.ask(command).as_error(),
            None,
            "{command} reveals nothing new"
        );
    }
    send(&mut client, "EXEC");
    waiting.push((client, 1, "[OK]"));
    waiting.iter_mut().for_each(|(client, ..)| assert_waits(client));
    proxy.resume();
    for (mut client, count, replies) in waiting {
        assert_eq!(receive(&mut client, count), replies);
    }
    stop_and_compare(&primary, &replica);
}

#[test]
fn raising_the_option_also_holds_reads_of_earlier_writes() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous());
    proxy.pause();
    let mut operator = primary.client();
    assert_eq!(text(&operator.ask("SET k v")), "OK");
    // This connection has seen the write. Its commands about the server must not wait for that.
    assert_eq!(text(&operator.ask(REQUIRE_REPLICA)), "OK");
    let mut reader = primary.client();
    send(&mut reader, "GET k");
    assert_waits(&mut reader);
    assert_eq!(text(&operator.ask("CONFIG SET sync-replicas 0")), "OK");
    assert_eq!(receive(&mut reader, 1), "v");
    proxy.resume();
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_reply_waits_for_as_many_replicas_as_the_option_says() {
    let (primary, proxy, slow) = proxied_pair_with(asynchronous());
    let fast = Node::replica(primary.address, asynchronous());
    fast.catch_up(&primary);
    proxy.pause();
    assert_eq!(primary.ask(&format!("{REQUIRE_REPLICA}; SET k 1")), "OK; OK");
    assert_eq!(primary.ask("CONFIG SET sync-replicas 2"), "OK");
    let mut client = send_and_sync(&primary, "SET k 2");
    fast.catch_up(&primary);
    assert_waits(&mut client);
    proxy.resume();
    assert_eq!(receive(&mut client, 1), "OK");
    assert_eq!(primary.ask("CONFIG SET sync-replicas 3"), "OK");
    assert_refuses(&primary);
    assert_eq!(primary.ask("CONFIG SET sync-replicas 2; GET k"), "OK; 2");
    stop_and_compare(&primary, &slow);
}

#[test]
fn without_its_replica_a_primary_executes_no_data_command() {
    let mut primary = Node::primary(synchronous());
    assert_refuses(&primary);
    let mut replica = Node::replica(primary.address, synchronous());
    primary.wait_for("sync_replicas_missing", "0");
    assert_eq!(primary.ask("SET k v"), "OK");
    replica.kill();
    primary.wait_for("sync_replicas_missing", "1");
    for _ in 0..2 {
        assert_refuses(&primary);
        assert_eq!(primary.ask("PING; SAVE; REPLICAS"), "PONG; OK; []");
        primary.kill_and_start();
    }
    replica.start();
    primary.wait_for("sync_replicas_missing", "0");
    assert_eq!(primary.ask("GET k; EXISTS refused"), "v; :0");
    // The option does not affect a replica until its promotion.
    assert_eq!(replica.ask("GET k"), "v");
    replica.promote();
    assert_refuses(&replica);
}

/// After a start, any part of the log may be missing on the replica. Commands would run, and then wait in vain.
#[test]
fn a_replica_that_is_behind_does_not_count_until_it_has_caught_up() {
    let mut primary = Node::primary(asynchronous());
    let proxy = Proxy::to(primary.address);
    let mut replica = Node::replica(proxy.address, asynchronous());
    replica.stop();
    assert_eq!(primary.ask(&format!("SET k {}", "v".repeat(50_000))), "OK");
    primary.options = primary.options.clone().option("sync-replicas", "1");
    primary.kill_and_start();
    // The handshake passes, but the write does not.
    proxy.allow(10_000);
    replica.start();
    primary.wait_for("connected_slaves", "1");
    assert_refuses(&primary);
    proxy.resume();
    primary.wait_for("sync_replicas_missing", "0");
    assert_eq!(replica.ask("STRLEN k"), ":50000");
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_reply_that_waits_in_vain_closes_only_its_connection() {
    let (primary, proxy, replica) = proxied_pair();
    let mut idle = primary.client();
    assert_eq!(text(&idle.ask("SET k 1")), "OK");
    assert_eq!(primary.ask(REQUIRE_REPLICA), "OK");
    proxy.pause();
    let mut writer = send_and_sync(&primary, "SET k 2");
    primary.set_timeouts(SHORT_TIMEOUTS);
    assert_closed(&mut writer);
    assert_refuses(&primary);
    assert_eq!(text(&idle.ask("PING")), "PONG");

    primary.set_timeouts(Timeouts::PATIENT);
    proxy.resume();
    primary.wait_for("sync_replicas_missing", "0");
    assert_eq!(primary.ask("GET k"), "2");
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_frozen_replica_stops_counting_without_any_write() {
    let (primary, replica) = pair();
    assert_eq!(primary.ask(REQUIRE_REPLICA), "OK");
    primary.set_timeouts(SHORT_TIMEOUTS);
    replica.pause();
    primary.wait_for("sync_replicas_missing", "1");
    assert_refuses(&primary);
    replica.resume();
    primary.wait_for("sync_replicas_missing", "0");
}

#[test]
fn neither_a_demotion_nor_a_shutdown_releases_a_waiting_reply() {
    for is_demoted in [true, false] {
        let (primary, proxy, replica) = proxied_pair();
        assert_eq!(primary.ask(REQUIRE_REPLICA), "OK");
        proxy.pause();
        let mut writer = send_and_sync(&primary, "SET k v");
        if is_demoted {
            let mut operator = primary.client();
            let port = replica.address.port();
            send(&mut operator, &format!("SET late v; REPLICAOF 127.0.0.1 {port}"));
            assert_closed(&mut operator);
        } else {
            primary.stop();
        }
        assert_closed(&mut writer);
    }
}

#[test]
fn a_promotion_under_load_loses_no_acknowledged_write() {
    let (mut old, new) = pair_with(options().spilling());
    assert_eq!(old.ask(REQUIRE_REPLICA), "OK");
    let mut ledger = Ledger::default();
    let mut client = old.client();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| ledger.steps(&mut client, 100, usize::MAX));
        wait_until("the writer has begun", || new.number("idem_records") > 50);
        new.promote();
        old.wait_for("sync_replicas_missing", "1");
        assert_refuses(&old);
        old.follow(new.address);
        writer.join().unwrap().unwrap_err();
    });
    old.start_empty(new.address);
    old.catch_up(&new);
    ledger.check(&mut new.client());
    stop_and_compare(&new, &old);
}
