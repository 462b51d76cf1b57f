//! A primary sends its synced records from memory, and from the disk to a replica that has fallen behind.

use idem_testsuite::process::{Strace, Timeouts};
use idem_testsuite::wait::wait_until;

use super::sync_replicas::{SHORT_TIMEOUTS, synchronous};
use crate::replication::fixture::{Node, assert_waits, pair_with, receive, send, stop_and_compare, text};

fn serving_pair() -> (Node, Node) {
    let (primary, replica) = pair_with(synchronous().option("wal-keep-bytes", "1gb"));
    primary.wait_for("sync_replicas_missing", "0");
    (primary, replica)
}

#[test]
#[ignore = "needs strace"]
fn a_current_replica_gets_records_without_a_read_of_the_log_and_only_after_their_sync() {
    let (primary, replica) = serving_pair();
    let (pid, dir) = (primary.server().pid(), primary.dir.path());
    // A new link begins on its thread, which reads the log.
    wait_until("a write needs no read of the log", || {
        let reads = Strace::attach_thread(pid, "link", &dir.join("reads"), &["pread64:delay_enter=1"]);
        assert!(primary.ask("INCR n").starts_with(':'));
        let has_read = reads.has_delayed_a_call();
        reads.detach();
        !has_read
    });

    // A stalled proof frame would keep the next group from reaching the backlog.
    primary.settle();
    let stall = Strace::attach_thread(pid, "wal", &dir.join("syncs"), &["fdatasync:delay_enter=60s"]);
    let mut client = primary.client();
    send(&mut client, "SET k v");
    assert_waits(&mut client);
    assert!(primary.number("wal_lsn") > primary.number("wal_synced_lsn"));
    assert!(replica.number("wal_lsn") <= primary.number("wal_synced_lsn"));
    stall.detach();
    assert_eq!(receive(&mut client, 1), "OK");
    stop_and_compare(&primary, &replica);
}

#[test]
#[ignore = "slow"]
fn a_primary_that_has_stalled_reads_its_acks_before_it_judges_the_replica() {
    let (primary, replica) = serving_pair();
    primary.set_timeouts(SHORT_TIMEOUTS);
    // On a busy machine, the replica can really be late, so one success is enough.
    wait_until("a command that arrives during a stall is executed", || {
        primary.wait_for("sync_replicas_missing", "0");
        let (mut sleeper, mut client) = (primary.client(), primary.client());
        assert_eq!(text(&client.ask("PING")), "PONG");
        send(&mut sleeper, "DEBUG SLEEP 0.6");
        assert_waits(&mut sleeper);
        send(&mut client, "GET k");
        assert_eq!(receive(&mut sleeper, 1), "OK");
        client.receive().is_ok_and(|reply| text(&reply) == "nil")
    });
    primary.set_timeouts(Timeouts::PATIENT);
    stop_and_compare(&primary, &replica);
}

#[test]
#[ignore = "slow"]
fn a_link_returns_to_the_disk_without_a_gap() {
    // The values end the socket's room between records and inside one. The largest never enters the backlog.
    for (count, bytes) in [(2000, 10_001), (20, 1_000_003), (2, 9 << 20)] {
        let (primary, replica) = serving_pair();
        let (links, mut client) = (primary.number("sync_partial_ok"), primary.client());
        replica.pause();
        let set = format!(
            "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${bytes}\r\n{}\r\n",
            "v".repeat(bytes)
        );
        client.send_raw(set.repeat(count).as_bytes()).unwrap();
        wait_until("the primary has synced the values", || {
            primary.number("wal_synced_lsn") > (count * bytes) as u64
        });
        assert_waits(&mut client);
        replica.resume();
        assert_eq!(receive(&mut client, count), vec!["OK"; count].join("; "));
        assert_eq!(primary.number("sync_partial_ok"), links);
        stop_and_compare(&primary, &replica);
    }
}
