//! The labels and the sliding deadlines in the log of a real server.
//!
//! PEXPIRE stands for the hours that must pass before a retry postpones a deadline.

use idem_harness::nodes::{Node, asynchronous, options};
use idem_protocol::Deadline;
use idem_protocol::idem::keep::{IDLE_MS_MIN, SLIDE_MS};
use idem_protocol::idem::{IdemRecord, IdemState, Kept, Label, Origin};
use idem_protocol::wal::Record;
use serde_json::Value;

use crate::support::*;

const BEGIN: &str = "IDEM k BEGIN f o 600000 HOLD 1 KEEP SLIDING NAME pay NOTE order-17";
const RETRY: &str = "IDEM k BEGIN f retry 600000 HOLD 1 KEEP SLIDING NAME other";

/// Runs walctl on the node's directory, and expects it to succeed.
#[track_caller]
fn read(node: &Node, command: &str, arguments: &[&str]) -> std::process::Output {
    let output = walctl(&[&[command, node.data.to_str().unwrap()], arguments].concat());
    assert_eq!(code(&output), 0, "{}{}", stdout(&output), stderr(&output));
    output
}

fn events(lines: &[Value]) -> Vec<&str> {
    Vec::from_iter(lines.iter().map(|line| line["event"].as_str().unwrap()))
}

fn merge(source: &Node, target: &Node, flags: &[&str]) {
    let (address, lists) = (target.address.to_string(), target.dir.path().to_str().unwrap());
    read(
        source,
        "merge",
        &[&["--to", &address, "--list-dir", lists, "--yes"], flags].concat(),
    );
}

fn ttl_ms(node: &Node, key: &str) -> u64 {
    node.ask(&format!("PTTL {key}"))[1..].parse().unwrap()
}

#[test]
fn extensions_and_postponements_of_a_labelled_record_are_valid_and_have_their_names() {
    let node = Node::primary(options());
    node.ask(&BEGIN.replace("HOLD 1", "HOLD 60000"));
    node.ask(&format!(
        "IDEM k EXTEND f o HOLD 500000; PEXPIRE k 86400000; {RETRY}"
    ));
    node.ask("IDEM plain BEGIN f o 600000 NAME pay; IDEM plain EXTEND f o TTL 900000");
    let pending = objects(&read(&node, "pending", &["--json", "--prefix", "k"]));
    assert_eq!(pending[0]["sliding"], true);
    node.ask("IDEM k COMPLETE f o receipt");
    node.stop();

    read(&node, "verify", &["--deep"]);
    let lines = objects(&read(&node, "history", &["k", "--json"]));
    assert_eq!(
        events(&lines),
        ["acquired", "extended", "deadline", "postponed", "completed"]
    );
    for line in [&lines[0], &lines[3], &pending[0]] {
        assert_eq!([&line["operation_name"], &line["note"]], ["pay", "order-17"]);
    }
    assert_eq!(lines[4].get("note"), None);
    let plain = objects(&read(&node, "history", &["plain", "--json"]));
    assert_eq!(events(&plain), ["acquired", "extended"]);
}

#[test]
fn a_label_forges_neither_a_line_nor_a_column() {
    let node = Node::primary(options());
    let begin = b"IDEM k BEGIN f o 600000 HOLD 1 KEEP SLIDING".split(|byte| *byte == b' ');
    let label: [&[u8]; 4] = [b"NAME", b"a\"  note \"b", b"NOTE", b"\n\x1b[2J\xff"];
    node.client().call(&Vec::from_iter(begin.chain(label))).unwrap();
    node.stop();
    for (command, arguments) in [
        ("history", &["k"][..]),
        ("dump", &["--key", "k"]),
        ("pending", &[]),
    ] {
        let text = stdout(&read(&node, command, arguments));
        assert_eq!(text.lines().count(), 1, "{text}");
        assert_contains(&text, "Z  sliding  ");
        assert_contains(&text, r#"  name "a\"  note \"b"  note "\x0a\x1b[2J\xff""#);
    }
}

/// The record of a BEGIN at the log's start, with the deadline that a retry at `retry_ms` gives it.
fn sliding(retry_ms: u64, note: &[u8]) -> Record<'_> {
    let kept = Kept {
        hold_until_ms: START_MS + 1,
        ttl_ms: 1000,
        origin: Origin {
            begun_ms: START_MS,
            created_ms: START_MS,
        },
        replaces_released: false,
        is_forgotten: false,
        is_sliding: true,
    };
    Record::IdempotencyPut {
        key: b"k",
        deadline: Deadline::at(START_MS + retry_ms + IDLE_MS_MIN + SLIDE_MS),
        record: IdemRecord {
            state: IdemState::Kept(kept),
            fingerprint: b"f",
            owner: b"o",
            result: b"",
            label: Label { name: b"pay", note },
        },
        is_merged: false,
    }
}

#[test]
fn only_a_record_that_a_retry_can_write_is_a_postponement() {
    let late_ms = SLIDE_MS + 1;
    for (time_ms, record, is_valid) in [
        (late_ms, sliding(late_ms, b""), true),
        (late_ms, sliding(late_ms + 1, b""), false),
        (late_ms, sliding(late_ms, b"changed"), false),
        (SLIDE_MS, sliding(SLIDE_MS, b""), false),
    ] {
        let mut log = TestLog::new(0);
        log.group(&[(0, 0, sliding(0, b""))]);
        log.group(&[(time_ms, 0, record)]);
        let output = walctl(&["verify", log.path().to_str().unwrap(), "--deep"]);
        assert_eq!(code(&output) == 0, is_valid, "{record:?}: {}", stdout(&output));
    }
}

#[test]
fn a_postponement_is_recognized_without_its_begin() {
    let mut log = TestLog::new(0);
    log.group(&[(2 * SLIDE_MS, 0, sliding(2 * SLIDE_MS, b""))]);
    let lines = objects(&walctl(&["history", log.path().to_str().unwrap(), "k", "--json"]));
    assert_eq!(events(&lines), ["postponed"]);
}

#[test]
fn a_merge_brings_back_a_label_and_a_lost_postponement() {
    let old = Node::primary(asynchronous());
    let mut new = Node::replica(old.address, asynchronous());
    old.ask(&format!("{BEGIN}; PEXPIRE k 86400000"));
    new.catch_up(&old);
    new.stop();
    old.ask(&format!("{RETRY}; {}", BEGIN.replace(" k ", " lost ")));
    old.kill();
    new.start();
    new.promote();

    merge(&old, &new, &["--original", "--no-undelete"]);
    for key in ["k", "lost"] {
        assert!(ttl_ms(&new, key) > IDLE_MS_MIN, "{key}");
        assert_contains(&new.ask(&format!("IDEM {key} INSPECT")), "name pay note order-17");
    }
    new.stop();
    read(&new, "verify", &["--deep"]);
}

/// The retention of a sliding record counts from COMPLETE, so the EXPIRE has not shortened the life of the result.
#[test]
fn an_undelete_does_not_give_a_result_the_deadline_of_its_sliding_record() {
    let node = Node::primary(options());
    node.ask(&format!(
        "{BEGIN}; PEXPIRE k 86400000; IDEM k COMPLETE f o receipt"
    ));
    merge(&node, &node, &["--undelete-since", "1970-01-01T00:00:00.001Z"]);
    assert!(ttl_ms(&node, "k") <= 600_000);
}
