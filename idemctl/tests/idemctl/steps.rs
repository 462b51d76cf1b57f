//! The steps of operations in `pending` and `resolve`.

use std::collections::BTreeSet;

use idem_harness::nodes::{Node, options};
use serde_json::{Value, json};

use crate::support::{abandon, check, idemctl, install, json_lines};

#[test]
fn a_step_follows_its_operation() {
    let node = Node::primary(options());
    let keys = ["b#early", "a", "b", "c#alone", "a#not/a/name", "a#late"];
    for (key, minutes) in keys.iter().zip(10..) {
        node.ask(&format!("IDEM {key} BEGIN f o {}", minutes * 60_000));
    }
    node.ask("SELECT 1; IDEM a#other BEGIN f o 9000000");
    let lines = json_lines(&idemctl(&node, "pending ADDR --json"));
    assert_eq!(
        Value::from_iter(lines.iter().map(|line| json!([line["key"], line["step"]]))),
        json!([
            ["a", null],
            ["a#late", "late"],
            ["b", null],
            ["b#early", "early"],
            ["c#alone", null],
            ["a#not/a/name", null],
            ["a#other", null]
        ])
    );
    check(&idemctl(&node, "pending ADDR"), 0, "\n  'a#late' ");
    check(&idemctl(&node, "pending ADDR"), 0, " pending step ");
}

#[test]
fn a_program_gets_a_step_or_a_resumable_operation_only_if_it_knows_steps() {
    let node = Node::primary(options());
    node.ask(&format!(
        "IDEM pay:1#ledger BEGIN {} o 600000 HOLD 1",
        "a".repeat(64)
    ));
    node.ask("IDEM pay:1 BEGIN f resumable-o 600000 HOLD 1");
    abandon(&node, ["pay:invoice#7"]);
    check(&idemctl(&node, "pending ADDR"), 0, "abandoned, resumable");
    check(
        &idemctl(&node, "inspect ADDR pay:1"),
        0,
        "the next retry resumes it",
    );
    install(&node.dir.path().join("ask"), "echo not-done");
    let resolve = "resolve ADDR --prefix pay: --ask ./ask --yes";
    check(&idemctl(&node, resolve), 2, "pass --steps");
    assert_eq!(node.ask("EXISTS pay:invoice#7"), ":0");
    check(
        &idemctl(&node, "resolve ADDR --prefix pay: --abort --yes"),
        2,
        "2 unknown",
    );
    check(&idemctl(&node, &format!("{resolve} --steps")), 0, "2 aborted");
}

/// The provider has seen the charge, so a program answers `done`. That result would skip the ledger.
#[test]
fn an_operation_with_steps_gets_no_result_from_a_prefix() {
    let node = Node::primary(options());
    node.ask(&format!(
        "IDEM pay:1#charge BEGIN {} o 600000 HOLD 1",
        "a".repeat(64)
    ));
    node.ask("IDEM pay:2 BEGIN f resumable-o 600000 HOLD 1");
    abandon(&node, ["pay:1"]);
    install(&node.dir.path().join("ask"), "printf 'done\\n7'");
    let resolve = "resolve ADDR --prefix pay: --ask ./ask --yes";
    check(&idemctl(&node, resolve), 2, "3 unknown");
    check(
        &idemctl(&node, &format!("{resolve} --steps")),
        2,
        "1 completed, 2 unknown",
    );
    let pending = json_lines(&idemctl(&node, "pending ADDR --json"));
    let keys = BTreeSet::from_iter(pending.iter().filter_map(|line| line["key"].as_str()));
    assert_eq!(keys, BTreeSet::from(["pay:1", "pay:2"]));
}
