//! Retention may remove the files that a link needs next. Only real damage makes the primary log an error.

use std::fs;

use idem_testsuite::files;
use idem_testsuite::process::Daemon;
use idem_testsuite::wait::wait_until;

use crate::replication::fixture::{
    Node, Proxy, asynchronous, options, outrun_the_log, proxied_pair_with, stop_and_compare, write_kib,
};

/// More than the socket buffers of a paused link hold.
const BACKLOG_KIB: u64 = 16 << 10;

#[track_caller]
fn wait_for_line(primary: &Node, level: &str, words: &str) {
    wait_until(&format!("the primary logs {level} `{words}`"), || {
        let log = primary.server().stderr();
        log.lines()
            .any(|line| line.contains(level) && line.contains(words))
    });
}

#[track_caller]
fn assert_no_alarm(primary: &Node) {
    let log = primary.server().stderr();
    assert!(!log.contains("ERROR") && !log.contains("walctl verify"), "{log}");
}

/// Starts a new replica behind a proxy that pauses after `bytes` of the primary.
fn start_copy(primary: &Node, bytes: usize) -> (Daemon, Node, Proxy) {
    let proxy = Proxy::to(primary.address);
    proxy.allow(bytes);
    let replica = Node::new(
        "replica",
        options().option("replicaof", proxy.address.to_string()),
    );
    let process = replica.start_without_waiting();
    proxy.wait_until_paused();
    (process, replica, proxy)
}

#[test]
fn a_replica_that_falls_behind_causes_a_warning_and_resyncs() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous());
    proxy.pause();
    write_kib(&primary, BACKLOG_KIB);
    outrun_the_log(&primary);
    proxy.resume();
    wait_for_line(&primary, "WARN", "wal-keep-bytes");
    replica.catch_up(&primary);
    assert_eq!(primary.number("sync_full"), 2);
    // The comparison needs a record that both logs have.
    primary.ask("INCR n");
    stop_and_compare(&primary, &replica);
    assert_no_alarm(&primary);
}

#[test]
fn retention_during_the_handshake_causes_a_retry() {
    for remove in [Node::settle_with_new_snapshots, outrun_the_log] {
        let primary = Node::primary(options());
        assert_eq!(primary.ask("INCR n; SAVE"), ":1; OK");
        // The primary chooses its snapshot when it sends `+OK`. It then waits for the hello of the replica.
        let (_process, replica, proxy) = start_copy(&primary, 1);
        remove(&primary);
        proxy.resume();
        wait_for_line(&primary, "INFO", "replaced its snapshot");
        replica.catch_up(&primary);
        assert_no_alarm(&primary);
    }
}

#[test]
fn damaged_or_missing_files_cause_an_error() {
    let damages: [fn(&Node); 4] = [
        |primary| files::flip(&files::segments(&primary.data)[1], 100_000),
        |primary| fs::remove_file(&files::segments(&primary.data)[0]).unwrap(),
        |primary| fs::remove_file(&files::segments(&primary.data)[1]).unwrap(),
        |primary| fs::remove_file(&files::snapshots(&primary.data)[0]).unwrap(),
    ];
    for damage in damages {
        let primary = Node::primary(options().fixed_layout());
        assert_eq!(primary.ask("INCR n; SAVE"), ":1; OK");
        write_kib(&primary, 3 << 10);
        damage(&primary);
        let (_process, _replica, proxy) = start_copy(&primary, 1);
        proxy.resume();
        wait_for_line(&primary, "ERROR", "cannot serve a replica");
    }
}
