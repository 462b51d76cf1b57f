//! Promotions and changes of role keep deadlines and records.

use std::time::Duration;

use idem_testsuite::ledger::Ledger;
use idem_testsuite::nodes::reboot;
use idem_testsuite::wait::{wait_until, with_enough_time};
use idem_testsuite::walctl;

use crate::replication::fixture::{
    Node, Proxy, asynchronous, digest, options, pair, pair_with, quick_or_long, receive, seconds_ahead, send,
    stop_and_compare, text, with_shifted_clock,
};

#[test]
#[ignore = "needs faketime"]
fn a_promoted_replica_with_a_fast_clock_ends_no_record_early() {
    let fast = with_shifted_clock(asynchronous(), "+1h");
    assert!(
        seconds_ahead(&Node::primary(fast.clone())) > 3500,
        "faketime has no effect"
    );
    for restarts_before_promotion in [false, true] {
        let mut old = Node::primary(asynchronous());
        old.ask("IDEM done BEGIN f o 600000; IDEM done COMPLETE f o r; IDEM open BEGIN f o 600000");
        let proxy = Proxy::to(old.address);
        let mut new = Node::replica(proxy.address, fast.clone());
        proxy.pause();
        assert_eq!(old.ask("SET extra 1"), "OK");
        let old_lsn = old.number("wal_lsn");
        old.kill();
        let old_digest = digest(&old.data, old_lsn);
        if restarts_before_promotion {
            new.kill();
            reboot(&new);
            new.start();
        }
        new.promote();
        new.remove_replicaof();
        for _ in 0..3 {
            let replies = new.ask("IDEM done BEGIN f p 1000; IDEM open BEGIN f p 1000; GET extra; SET k v");
            assert_eq!(replies, "[completed r]; [pending]; nil; OK");
            assert!((-30..=1).contains(&seconds_ahead(&new)));
            new.kill_and_start();
            assert_eq!(new.server().ready().role, "primary");
        }

        let saved = &old.start_empty(new.address);
        stop_and_compare(&new, &old);
        assert_eq!(walctl::dump(saved, &["--key", "extra"]).lines.len(), 1);
        assert_eq!(digest(saved, old_lsn), old_digest);
    }
}

#[test]
fn swapping_roles_needs_no_full_copy() {
    let (mut primary, mut replica) = pair_with(options().spilling());
    let mut ledger = Ledger::default();
    for swap in 0..10 {
        ledger.steps(&mut primary.client(), 100, 3).unwrap();
        // The pause also stops Seals.
        assert_eq!(primary.ask("CLIENT PAUSE 600000 WRITE"), "OK");
        replica.catch_up(&primary);
        if swap == 0 {
            // Heartbeats must not advance the log. An idle replica acknowledges at their interval.
            primary.wait_for_contacts("REPLICAS", &replica, quick_or_long(3, 600));
        }
        let offset = primary.number("master_repl_offset");
        replica.promote();
        primary.follow(replica.address);
        assert_eq!(primary.ask("CLIENT UNPAUSE"), "OK");
        std::mem::swap(&mut primary, &mut replica);
        replica.catch_up(&primary);
        assert_eq!(primary.number("wal_epoch"), swap + 2);
        assert!(primary.number("master_repl_offset") > offset);
    }
    ledger.check(&mut primary.client());
    assert_eq!(primary.number("sync_full") + replica.number("sync_full"), 1);
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_switchover_completes_while_keys_expire() {
    // On a busy machine, all keys can expire before the switchover.
    with_enough_time(Duration::from_secs(2), |ttl_max| {
        switch_over_with_expiring_keys(ttl_max.as_millis().try_into().unwrap()).then_some(())
    });
}

/// Returns whether some keys had yet to expire after the switchover.
fn switch_over_with_expiring_keys(ttl_ms_max: u64) -> bool {
    let (old, new) = pair();
    let writes: Vec<_> = (1..quick_or_long(2_000, 100_000))
        .map(|n| format!("SET {n} v PX {}", 1 + (n % 700) * ttl_ms_max / 700))
        .collect();
    for batch in writes.chunks(1000) {
        old.ask(&batch.join("; "));
    }
    assert_eq!(old.ask("SET last v"), "OK");
    // Expiring keys make a primary append Clock records. With one that `new` lacks, `old` would refuse to follow it.
    assert_eq!(old.ask("CLIENT PAUSE 600000 WRITE"), "OK");
    new.catch_up(&old);
    new.promote();
    old.follow(new.address);
    assert_eq!(old.ask("CLIENT UNPAUSE"), "OK");
    old.wait_for("replica_is_counted", "1");
    let has_expiring_keys = || new.ask("KEYS *") != "[last]";
    let was_in_time = has_expiring_keys();
    wait_until("the keys expire", || !has_expiring_keys());
    stop_and_compare(&new, &old);
    was_in_time
}

#[test]
fn a_second_replica_continues_from_the_promoted_one() {
    let (primary, first) = pair();
    let mut second = Node::replica(primary.address, options());
    assert_eq!(primary.ask("SET k v"), "OK");
    first.catch_up(&primary);
    second.catch_up(&primary);
    primary.kill();
    first.promote();
    second.follow(first.address);
    // The stored address wins over `--replicaof`.
    second.kill_and_start();
    stop_and_compare(&first, &second);
    assert!(second.diverged().is_empty());
}

#[test]
fn the_transaction_of_a_real_sentinel_changes_no_role() {
    let (primary, replica) = pair();
    for (node, target) in [(&replica, "NO ONE"), (&primary, "127.0.0.1 1")] {
        let replies = node.ask(&format!(
            "MULTI; SLAVEOF {target}; CONFIG REWRITE; CLIENT KILL TYPE normal; EXEC"
        ));
        assert!(replies.contains("; -EXECABORT"), "{replies}");
    }
    assert_eq!(primary.ask("SET k 1"), "OK");
    stop_and_compare(&primary, &replica);
}

#[test]
fn a_transaction_that_was_queued_before_a_demotion_writes_nothing() {
    let (old, new) = pair();
    let mut client = old.client();
    send(&mut client, "WATCH k; MULTI; SET k v");
    assert_eq!(receive(&mut client, 3), "OK; OK; QUEUED");
    new.promote();
    old.follow(new.address);
    let reply = text(&client.ask("EXEC"));
    assert!(
        reply.starts_with("-EXECABORT") && reply.contains("READONLY"),
        "{reply}"
    );
    assert_eq!(old.ask("GET k"), "nil");
    stop_and_compare(&new, &old);
}

#[test]
#[ignore = "needs faketime"]
fn a_small_lead_of_a_replica_is_corrected() {
    let (primary, mut replica) = pair_with(asynchronous());
    let fast = with_shifted_clock(replica.options.clone(), "+0.18");
    replica.options = fast;
    replica.kill_and_start();
    assert_eq!(primary.ask("SET k v"), "OK");
    replica.catch_up(&primary);
    replica.promote();
    let [new, old] = [&replica, &primary].map(|node| node.number("server_time_usec"));
    assert!(new <= old, "the promoted node leads by {} µs", new - old);
}
