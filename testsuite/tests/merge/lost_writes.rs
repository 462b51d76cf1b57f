//! Goal: no merge gives an all-clear while a write of the lost log is not back.
//!
//! Method: a replica stops, its primary writes and dies, and the replica is promoted. The old primary's directory is then merged.

use std::time::UNIX_EPOCH;

use idem_testsuite::nodes::{Node, asynchronous, options};
use idem_testsuite::process::tear;
use idem_testsuite::wait::wait_until;
use idem_testsuite::{files, walctl};

use super::support::{
    INCOMPLETE, assert_stored, explanation, merge, now_ms, reasons, replace_result, stop_with_consent,
};
use crate::results::support::{assert_replays, fill};

/// Both servers get the commands `kept`, and only the old primary runs `lose`. Returns that primary and the new one.
fn promotion_after(kept: &str, lose: impl FnOnce(&Node)) -> (Node, Node) {
    let old = Node::primary(asynchronous());
    let mut new = Node::replica(old.address, asynchronous());
    old.ask(kept);
    new.catch_up(&old);
    new.stop();
    lose(&old);
    old.kill();
    new.start();
    new.promote();
    (old, new)
}

const PENDING: &str = "IDEM order BEGIN f a 600000";

#[test]
fn a_receipt_that_returns_without_its_balance_gives_no_all_clear() {
    let (old, new) = promotion_after(PENDING, |old| {
        old.ask("MULTI; INCRBY balance 100; IDEM order COMPLETE f a receipt; EXEC");
    });
    let report = merge(&old.data, &new, "--original");
    assert_stored(&report, INCOMPLETE, 1, 0);
    assert_eq!(reasons(&report), ["writes_left_out"]);
    assert!(explanation(&report).contains("such as: balance"), "{report:?}");
    assert_eq!(new.ask("GET balance"), "nil");

    // Another order adds the same amount.
    new.ask("INCRBY balance 100");
    assert_eq!(
        reasons(&merge(&old.data, &new, "--original")),
        ["writes_left_out"]
    );
}

#[test]
fn each_kind_of_lost_write_gives_no_all_clear_whatever_the_flags() {
    for write in [
        "SET text new",
        "HSET hash field value",
        "DEL text",
        "EXPIRE text 600",
        "SET text new PX 1",
        "ONCE mail 600000",
        "LIMIT rate 5 600000",
        "FLUSHALL",
    ] {
        let (old, new) = promotion_after("SET text old", |old| {
            assert!(!old.ask(write).starts_with('-'), "{write}");
        });
        for flags in [
            "",
            "--no-undelete",
            "--undelete-since 1970-01-01T00:00:00.001Z",
            "--prefix op:",
            "--dry-run",
        ] {
            let report = merge(&old.data, &new, &format!("--original {flags}"));
            assert_eq!(report.code, INCOMPLETE, "{write}, {flags}: {report:?}");
            assert!(
                format!("{report:?}").contains("writes_left_out"),
                "{write}, {flags}: {report:?}"
            );
        }
    }
}

#[test]
fn writes_that_the_servers_have_or_that_have_expired_are_not_missing() {
    let (old, new) = promotion_after("INCRBY balance 100; ONCE mail 600000", |old| {
        fill(old, 0..3);
        old.ask("IDEM failed BEGIN f a 600000 HOLD 600000 KEEP; IDEM failed ABORT f a; LIMIT rate 5 1");
        let written_ms = now_ms(old);
        wait_until("the limit has expired", || now_ms(old) > written_ms + 2);
    });
    assert_stored(&merge(&old.data, &new, "--original"), 0, 3, 0);
}

#[test]
fn a_lost_abort_and_a_lost_correction_count_until_they_are_repeated() {
    let completed = format!("{PENDING}; IDEM order COMPLETE f a wrong");
    let abort: fn(&Node) = |node| assert_eq!(node.ask("IDEM order ABORT f a"), ":1");
    let correct: fn(&Node) = |node| replace_result(node, "order");
    for (kept, write) in [(PENDING, abort), (&completed, correct)] {
        let (old, new) = promotion_after(kept, write);
        assert_eq!(
            reasons(&merge(&old.data, &new, "--original")),
            ["writes_left_out"]
        );
        write(&new);
        assert_stored(&merge(&old.data, &new, "--original"), 0, 0, 0);
    }
}

#[test]
fn a_lost_change_of_an_operation_counts_until_it_is_repeated() {
    let completed = format!("{PENDING}; IDEM order COMPLETE f a receipt");
    let held = format!("{PENDING} HOLD 60000");
    let expire = format!(
        "PEXPIREAT order {}",
        UNIX_EPOCH.elapsed().unwrap().as_millis() + 300_000
    );
    for (kept, write) in [
        (&*held, "IDEM order EXTEND f a HOLD 300000"),
        (PENDING, "DEL order"),
        (PENDING, "PERSIST order"),
        (&completed, "DEL order"),
        (&completed, "PERSIST order"),
        (&completed, &expire),
    ] {
        let (old, new) = promotion_after(kept, |old| assert_eq!(old.ask(write), ":1", "{write}"));
        for flags in ["--original", "--original --no-undelete"] {
            let report = merge(&old.data, &new, flags);
            assert_eq!(reasons(&report), ["writes_left_out"], "{write}, {flags}");
            assert!(explanation(&report).contains("such as: order"), "{report:?}");
        }
        assert_eq!(new.ask(write), ":1");
        assert_stored(&merge(&old.data, &new, "--original --no-undelete"), 0, 0, 0);
    }
}

#[test]
fn a_lost_deletion_does_not_count_if_the_merge_undoes_it() {
    let completed = format!("{PENDING}; IDEM order COMPLETE f a receipt");
    let (old, new) = promotion_after(&completed, |old| assert_eq!(old.ask("DEL order"), ":1"));
    assert_stored(
        &merge(
            &old.data,
            &new,
            "--original --undelete-since 1970-01-01T00:00:00.001Z",
        ),
        0,
        0,
        0,
    );
}

#[test]
fn a_later_attempt_does_not_hide_a_lost_abort() {
    let (old, new) = promotion_after(PENDING, |old| {
        assert_eq!(
            old.ask("IDEM order ABORT f a; IDEM order BEGIN f b 600000"),
            ":1; [acquired]"
        );
    });
    assert_eq!(
        reasons(&merge(&old.data, &new, "--original")),
        ["writes_left_out"]
    );
    assert_eq!(new.ask("IDEM order ABORT f a"), ":1");
    assert_stored(&merge(&old.data, &new, "--original"), 0, 0, 1);
}

#[test]
fn a_lost_primary_whose_end_a_repair_has_cut_gives_no_all_clear() {
    let (mut old, new) = promotion_after(PENDING, |old| fill(old, 0..3));
    let used_bytes = tear::next_frame_offset(walctl::verify(&old.data).last());
    files::truncate(&files::segments(&old.data).pop().unwrap(), used_bytes - 10);
    assert_eq!(walctl::run("repair", &old.data, &["--yes"]).code, 0);
    for _ in ["repaired", "started since"] {
        assert_eq!(reasons(&merge(&old.data, &new, "--original")), ["replica"]);
        old.start();
        old.stop();
    }
}

#[test]
fn an_undone_deletion_does_not_hide_a_lost_extend() {
    let (old, new) = promotion_after(&format!("{PENDING} HOLD 60000"), |old| {
        assert_eq!(old.ask("IDEM order EXTEND f a HOLD 300000; DEL order"), ":1; :1");
    });
    let report = merge(
        &old.data,
        &new,
        "--original --undelete-since 1970-01-01T00:00:00.001Z",
    );
    assert_eq!(reasons(&report), ["writes_left_out"]);
}

#[test]
fn a_second_promotion_gives_no_all_clear_while_the_first_can_await_its_merge() {
    for has_resumed in [false, true] {
        let (first, second) = promotion_after(PENDING, |old| fill(old, 0..3));
        if has_resumed {
            assert_stored(&merge(&first.data, &second, "--original"), 0, 3, 0);
            fill(&second, 3..4);
        }
        let third = Node::replica(second.address, asynchronous());
        third.catch_up(&second);
        second.kill();
        third.promote();
        let report = merge(&second.data, &third, "--original");
        if has_resumed {
            assert_stored(&report, 0, 0, 0);
        } else {
            assert_eq!(reasons(&report), ["other_recovery"]);
            let report = merge(&first.data, &third, "--original");
            assert_stored(&report, INCOMPLETE, 3, 0);
            assert_eq!(reasons(&report), ["ends_early"]);
        }
        assert_replays(&third, 0..3);
    }
}

#[test]
fn a_write_that_has_left_the_log_is_found_in_the_snapshot() {
    let (source, target) = (Node::primary(options()), Node::primary(options()));
    source.ask("CONFIG SET wal-keep-bytes 0; INCRBY balance 100");
    let segment = files::segments(&source.data).pop().unwrap();
    let (mut orders, result) = (0.., "r".repeat(60_000));
    wait_until("the source removes the segment", || {
        let order = orders.next().unwrap();
        source.ask(&format!(
            "IDEM {order} BEGIN f a 600000; IDEM {order} COMPLETE f a {result}"
        ));
        source.save();
        !segment.exists()
    });
    let flags = stop_with_consent(&source);
    let log = walctl::dump(&source.data, &["--key", "balance"]);
    assert!(log.lines.is_empty(), "{log:?}");
    let report = merge(&source.data, &target, &flags);
    assert_eq!(reasons(&report), ["writes_left_out"]);
    assert!(explanation(&report).contains("balance"), "{report:?}");
}
