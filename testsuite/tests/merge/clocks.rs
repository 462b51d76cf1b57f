//! A merge between servers whose clocks differ shortens no deadline or hold, and makes no operation younger.

use idem_testsuite::nodes::{Node, options, with_shifted_clock};

use super::support::{INCOMPLETE, assert_stored, assert_valid_log, consent, merge};

const HOUR_MS: i64 = 3_600_000;

/// A server whose own clock is `offset` ahead of its machine's. It has continued the time of a primary with a wrong clock.
fn with_offset(offset: &str) -> Node {
    let wrong = Node::primary(with_shifted_clock(options(), offset));
    let node = Node::replica(wrong.address, options());
    node.catch_up(&wrong);
    wrong.stop();
    node.promote_to_single();
    node
}

/// The deadline of `done`, and the end of the hold and the creation time of `kept`.
fn times(node: &Node) -> [i64; 3] {
    [
        ("done", "deadline_ms"),
        ("kept", "hold_until_ms"),
        ("kept", "created_ms"),
    ]
    .map(|(key, field)| {
        let record = node.client().ask(&format!("IDEM {key} INSPECT"));
        record.entry(field.as_bytes()).unwrap().as_int().unwrap()
    })
}

fn with_operations(node: Node) -> Node {
    let replies = node.ask(
        "IDEM done BEGIN f a 600000; IDEM done COMPLETE f a ok; IDEM kept BEGIN f a 600000 HOLD 600000 KEEP",
    );
    assert_eq!(replies, "[acquired]; :1; [acquired]");
    node
}

#[test]
#[ignore = "needs faketime"]
fn a_source_whose_clock_is_behind_keeps_its_remaining_times() {
    let (source, target) = (with_operations(with_offset("-2h")), Node::primary(options()));
    assert_stored(&merge(&source.data, &target, &consent(&source)), INCOMPLETE, 1, 1);
    let [deadline, hold, created] = times(&source);
    assert_eq!(
        times(&target),
        [deadline + 2 * HOUR_MS, hold + 2 * HOUR_MS, created]
    );
    assert_valid_log(&target);
}

#[test]
#[ignore = "needs faketime"]
fn a_source_whose_clock_is_ahead_keeps_its_deadlines_and_its_ages() {
    let (source, target) = (with_operations(with_offset("+2h")), Node::primary(options()));
    assert_stored(&merge(&source.data, &target, &consent(&source)), INCOMPLETE, 1, 1);
    let ([deadline, hold, created], merged) = (times(&source), times(&target));
    assert_eq!(merged[..2], [deadline, hold]);
    assert_eq!(merged[2], created - 2 * HOUR_MS);
    assert_valid_log(&target);
}

#[test]
fn the_preview_counts_what_has_expired_since_the_end_of_the_source() {
    let (source, target) = (Node::primary(options()), Node::primary(options()));
    let flag = consent(&source);
    idem_testsuite::wait::with_enough_time(std::time::Duration::from_millis(200), |ttl| {
        let begin = format!("IDEM k BEGIN f a {}", ttl.as_millis());
        source.ask(&begin);
        target.ask(&begin.replace(" k ", " timer "));
        let copy = source.dir.path().join(ttl.as_millis().to_string());
        source.pause();
        idem_testsuite::files::copy(&source.data, &copy);
        source.resume();
        idem_testsuite::wait::wait_until("the record has expired", || target.ask("EXISTS timer") == ":0");
        let report = merge(&copy, &target, &flag);
        assert_stored(&report, 0, 0, 0);
        // On a busy machine, the record can expire before the copy ends.
        report.stderr.contains("1 expired since").then_some(())
    });
}
