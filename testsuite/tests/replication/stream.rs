//! What a reader of a replica sees, and when.

use std::time::{Duration, Instant};

use idem_testsuite::process::Strace;
use idem_testsuite::wait::wait_until;

use crate::replication::fixture::{
    Node, asynchronous, options, pair, proxied_pair_with, receive, send, stop_and_compare, text,
};

/// The simulator limits the delay in virtual time.
#[test]
fn a_single_write_arrives_whole_on_an_idle_link() {
    let (primary, replica) = pair();
    let (mut writer, mut reader) = (primary.client(), replica.client());
    let fields: Vec<_> = (0..25).map(|n| format!("field{n} value")).collect();
    for n in 0..5 {
        writer.ask(&format!("HSET {n} {}", fields.join(" ")));
        wait_until("the write arrives", || {
            text(&reader.ask(&format!("HGETALL {n}"))) == format!("[{}]", fields.join(" "))
        });
    }
    stop_and_compare(&primary, &replica);
}

#[test]
#[ignore = "needs strace"]
fn a_reader_never_sees_a_write_that_the_primary_could_lose() {
    const DELAY: Duration = Duration::from_millis(400);
    let primary = Node::primary(options());
    let replica = Node::replica(primary.address, options());
    replica.catch_up(&primary);
    let delay = format!("fdatasync:delay_enter={}", DELAY.as_micros());
    let strace = Strace::attach(
        primary.server().pid(),
        &primary.dir.path().join("trace"),
        &[&delay],
    );
    let (mut writer, begun) = (primary.client(), Instant::now());
    send(&mut writer, "SET k v");
    wait_until("the write arrives", || replica.ask("GET k") == "v");
    assert!(begun.elapsed() >= DELAY, "the write was visible before its sync");
    drop(strace);
    stop_and_compare(&primary, &replica);
}

#[test]
fn expired_keys_disappear_without_a_read_on_the_primary() {
    let (primary, replica) = pair();
    primary.ask("SET k v PX 200; HSET h old v; PEXPIRE h 200; IDEM op BEGIN f o 200");
    replica.catch_up(&primary);
    wait_until("the replica removes the keys", || replica.ask("DBSIZE") == ":0");
    assert_eq!(
        replica.ask("GET k; EXISTS k h op; TTL k; TYPE h; KEYS *; SCAN 0 COUNT 10000; IDEM op INSPECT"),
        "nil; :0; :-2; none; []; [0 []]; nil"
    );
    assert_eq!(primary.ask("HSET h new v"), ":1");
    replica.catch_up(&primary);
    assert_eq!(replica.ask("HGETALL h; TTL h"), "[new v]; :-1");
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_delayed_link_changes_no_deadline() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous());
    proxy.cut(
        || assert_eq!(primary.ask("SET short v PX 100"), "OK"),
        |mut chunk| {
            // Only the SET passes, even if a Clock record follows in the same message.
            chunk.bytes.truncate(46);
            chunk.encode()
        },
    );
    replica.wait_for("master_link_status", "down");
    primary.ask("SET a v; EXPIRE a 1000; SET b v EX 1000; SETEX c 1000 v");
    wait_until("the key expires on the primary", || {
        primary.ask("GET short") == "nil"
    });
    // The replica reads by the log's time, which has not advanced.
    assert_eq!(replica.ask("GET short; PTTL short"), "v; :100");
    proxy.resume();
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_replicated_write_aborts_a_transaction_that_watches_its_key() {
    let (primary, replica) = pair();
    let mut client = replica.client();
    client.ask("WATCH k");
    assert_eq!(primary.ask("SET k v"), "OK");
    replica.catch_up(&primary);
    send(&mut client, "MULTI; GET k; EXEC");
    assert_eq!(receive(&mut client, 3), "OK; QUEUED; nil");
    stop_and_compare(&primary, &replica);
}

#[test]
fn the_limits_of_a_replica_do_not_apply_to_the_stream() {
    let primary = Node::primary(options());
    let limits = options()
        .option("proto-max-bulk-len", "1mb")
        .option("client-query-buffer-limit", "2mb")
        .option("maxmemory", "4mb")
        .option("maxmemory-policy", "volatile-ttl");
    let replica = Node::replica(primary.address, limits);
    replica.catch_up(&primary);
    let links = primary.number("sync_partial_ok");
    assert_eq!(primary.ask("CONFIG SET client-output-buffer-limit 5mb"), "OK");
    let reply = primary
        .client()
        .call(&[b"SET", b"large", &vec![7; 16 << 20]])
        .unwrap();
    assert_eq!(text(&reply), "OK");
    assert_eq!(primary.ask("SET small v"), "OK");
    replica.catch_up(&primary);
    assert_eq!(primary.number("sync_partial_ok"), links);
    assert_eq!(primary.ask("CONFIG SET client-output-buffer-limit 64mb"), "OK");
    stop_and_compare(&primary, &replica);
}

#[test]
fn evictions_and_memory_errors_in_transactions_replicate_exactly() {
    let (primary, replica) = pair();
    let limit = primary.number("used_memory") + (1 << 20);
    let value = "v".repeat(20_000);
    for policy in ["noeviction", "volatile-ttl"] {
        assert_eq!(
            primary.ask(&format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy}")),
            "OK"
        );
        let write = |n| {
            primary.ask(&format!(
                "MULTI; SET a{n} {value} EX 3600; SET b{n} {value} EX 3600; EXEC"
            ))
        };
        let replies: String = (0..80).map(write).collect();
        assert!(replies.contains("OOM") || primary.number("evicted_keys") > 0);
    }
    assert!(primary.number("evicted_keys") > 0);
    stop_and_compare(&primary, &replica);
}
