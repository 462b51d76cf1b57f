//! A record that arrives incomplete or damaged changes nothing on the replica.

use idem_protocol::{Epoch, Lsn};
use idem_testsuite::invariants::completed_has_deadline;
use idem_testsuite::walctl;

use crate::replication::fixture::{
    Chunk, Node, asynchronous, proxied_pair_with, quick_or_long, stop_and_compare,
};

/// Cuts one COMPLETE after each number of bytes, from none to all. `prefix` makes the bytes that the replica receives.
fn cut_at_every_byte(header_bytes: usize, prefix: fn(Chunk, usize) -> Vec<u8>) {
    // No Seal may follow the completion.
    let (primary, proxy, mut replica) = proxied_pair_with(asynchronous().fixed_layout());
    for passed in 0.. {
        let idem = |action: &str| format!("IDEM {passed:03} {action}");
        // With KEEP, the completion also replaces the deadline.
        let options = if passed % 3 == 0 { "" } else { " HOLD 30000 KEEP" };
        assert_eq!(
            primary.ask(&idem(&format!("BEGIN f o 3600000{options}"))),
            "[acquired]"
        );
        proxy.resume();
        // REPLICAOF ends the replica's back-off.
        replica.follow(proxy.address);
        replica.catch_up(&primary);
        let read = format!("GET {passed:03}; PEXPIRETIME {passed:03}");
        let (pending, before) = (primary.ask(&read), primary.number("wal_lsn"));
        proxy.cut(
            || assert_eq!(primary.ask(&idem("COMPLETE f o r")), ":1"),
            move |chunk| prefix(chunk, passed),
        );
        replica.wait_for("master_link_status", "down");
        let after = primary.number("wal_lsn");
        if passed == header_bytes + usize::try_from(after - before).expect("the record is small") {
            replica.wait_for("wal_synced_lsn", &after.to_string());
            assert_eq!(replica.ask(&read), primary.ask(&read));
            println!("{} cuts", passed + 1);
            break;
        }
        assert_eq!(replica.ask(&read), pending, "after {passed} bytes");
        if passed % 2 == 1 {
            replica.kill_and_start();
            assert_eq!(replica.ask(&read), pending, "after {passed} bytes and a restart");
        }
        assert_eq!(replica.number("wal_lsn"), before);
    }
    proxy.resume();
    stop_and_compare(&primary, &replica);
    assert!(replica.diverged().is_empty());
    let violations = completed_has_deadline::in_log(&walctl::dump(&replica.data, &[]).lines, |_| true);
    assert!(violations.is_empty(), "{violations:?}");
}

/// A record may span messages, so a valid message can end inside a record.
fn record_prefix(mut chunk: Chunk, bytes: usize) -> Vec<u8> {
    chunk.bytes.truncate(bytes);
    chunk.encode()
}

#[test]
fn a_completion_is_whole_or_absent_after_a_cut_inside_its_message() {
    let empty = Chunk {
        epoch: Epoch::default(),
        first: Lsn::new(0),
        bytes: Vec::new(),
    };
    cut_at_every_byte(empty.encode().len(), |chunk, bytes| {
        chunk.encode()[..bytes].to_vec()
    });
}

#[test]
fn a_completion_is_whole_or_absent_after_a_cut_between_its_messages() {
    cut_at_every_byte(0, record_prefix);
}

#[test]
fn a_replica_that_is_promoted_inside_a_transaction_has_none_of_it() {
    // The record has 76 bytes, and its first write ends at byte 52.
    for passed in quick_or_long(vec![1, 52, 75], (0..76).collect()) {
        let (primary, proxy, replica) = proxied_pair_with(asynchronous().busy());
        let write = || assert!(primary.ask("MULTI; SET a 1; SET b 1; EXEC").ends_with("[OK OK]"));
        proxy.cut(write, move |chunk| record_prefix(chunk, passed));
        assert_eq!(primary.number("wal_lsn") - replica.number("wal_lsn"), 76);
        primary.kill();
        replica.promote();
        assert_eq!(replica.ask("MGET a b; SET c 1"), "[nil nil]; OK");
        stop_and_compare(&replica, &Node::replica(replica.address, asynchronous()));
    }
}

#[test]
fn damaged_log_data_ends_the_link_with_a_reason() {
    let (primary, proxy, replica) = proxied_pair_with(asynchronous().busy());
    let check = |reason: &str, damage: fn(&mut Chunk)| {
        let before = replica.ask("GET count");
        proxy.cut(
            || drop(primary.ask("INCR count")),
            move |mut chunk| {
                damage(&mut chunk);
                chunk.encode()
            },
        );
        replica.wait_for_link_error(reason);
        assert!(replica.try_info("master_link_down_since_seconds").is_some());
        assert_eq!(replica.ask("GET count"), before);
        proxy.resume();
        replica.catch_up(&primary);
        assert_eq!(replica.try_info("master_link_error"), None);
    };
    check("CRC", |chunk| chunk.bytes[30] ^= 1);
    check("at lsn 7;", |chunk| chunk.first = Lsn::new(7));
    check("sent epoch 9", |chunk| chunk.epoch.number = 9);
    check("the limit is", |chunk| chunk.bytes[..4].fill(0xFF));
    stop_and_compare(&primary, &replica);
}
