//! Proves that the check of the ledger can fail.

use std::collections::BTreeSet;
use std::time::Instant;

use idem_protocol::Deadline;
use idem_protocol::resp::value::Value;
use idem_testsuite::ledger::{Action, Call, Ledger, Outcome};
use idem_testsuite::nodes::{Node, options};

fn words(reply: &str) -> Outcome {
    Outcome::Acknowledged(Value::Array(
        reply.split(' ').map(|word| Value::Bulk(word.into())).collect(),
    ))
}

#[test]
fn each_kind_of_violation_is_reported() {
    use Action::{Begin, Complete, Inspect, Retry};
    // Key 0 is missing, key 1 is pending, key 2 is completed and key 3 is a hash. The owner is 7.
    let node = Node::primary(options());
    node.ask(
        "IDEM ledger:1 BEGIN f 7 600000; IDEM ledger:2 BEGIN f 7 700000; IDEM ledger:2 COMPLETE f 7 7-result",
    );
    node.ask("HSET ledger:3 f v");
    // The even keys are begun with KEEP. Key 4 is right, key 6 expires while pending, and the result of key 8 never does.
    node.ask("IDEM ledger:4 BEGIN f 7 800000 HOLD 800000 KEEP; IDEM ledger:6 BEGIN f 7 800000");
    node.ask("IDEM ledger:8 BEGIN f 7 800000; IDEM ledger:8 COMPLETE f 7 7-result");
    node.ask(&format!("PEXPIREAT ledger:8 {}", Deadline::KEPT));
    let check = |key, calls: &[(u64, Action, Outcome)], expected: &[&str]| {
        let calls = calls.iter().cloned().map(|(owner, action, outcome)| Call {
            node: Some(node.address),
            key,
            owner,
            action,
            outcome,
            sent: Instant::now(),
            ended: Instant::now(),
        });
        let violations = Ledger {
            calls: calls.collect(),
        }
        .violations(&mut node.client());
        let kinds: BTreeSet<_> = violations
            .iter()
            .filter_map(|line| line.split(':').next())
            .collect();
        assert_eq!(Vec::from_iter(kinds), expected, "{violations:?}");
    };
    let acquired = |owner| (owner, Begin, words("acquired"));
    let completed = || (7, Complete(8), Outcome::Acknowledged(Value::Int(1)));
    let inspection_of = |key: u64| {
        let reply = node.client().ask(&format!("IDEM ledger:{key} INSPECT"));
        (7, Inspect, Outcome::Acknowledged(reply))
    };
    let inspected = || inspection_of(2);
    let refused = |action, error: &str| (7, action, Outcome::Refused(error.to_owned()));

    check(
        2,
        &[
            acquired(7),
            inspected(),
            completed(),
            (8, Begin, Outcome::Unknown),
        ],
        &[],
    );
    check(0, &[acquired(7)], &["lost"]);
    check(0, &[(8, Begin, words("pending"))], &["lost"]);
    check(1, &[completed()], &["lost"]);
    check(2, &[(8, Begin, words("completed 9-result"))], &["lost"]);
    check(1, &[acquired(6), acquired(7)], &["acquired twice", "lost"]);
    let retried = |owner, reply| (owner, Retry, words(reply));
    check(
        1,
        &[acquired(7), retried(7, "acquired"), retried(8, "pending")],
        &[],
    );
    check(1, &[acquired(7), refused(Retry, "READONLY")], &[]);
    check(1, &[retried(7, "pending")], &["pending for its owner"]);
    check(1, &[retried(8, "acquired")], &["lost"]);
    check(
        1,
        &[acquired(7), retried(8, "acquired")],
        &["acquired twice", "lost"],
    );
    check(1, &[inspected()], &["deadline changed"]);
    check(
        2,
        &[completed(), inspected(), (8, Begin, words("pending"))],
        &["stale reply"],
    );
    check(1, &[refused(Begin, "NOREPLICAS")], &["refused but applied"]);
    check(2, &[refused(Complete(8), "READONLY")], &["refused but applied"]);
    check(0, &[refused(Begin, "ERR")], &["unexpected error"]);
    check(2, &[acquired(7)], &["completed without a call"]);
    check(1, &[(8, Begin, Outcome::Unknown)], &["owner changed"]);
    check(2, &[(7, Complete(9), Outcome::Unknown)], &["result changed"]);
    check(3, &[acquired(7)], &["invalid record"]);
    check(4, &[(7, Begin, words("acquired 1 0")), inspection_of(4)], &[]);
    check(6, &[acquired(7)], &["invalid record"]);
    check(8, &[completed()], &["invalid record"]);
    for key in [4, 6, 8] {
        check(2, &[completed(), inspection_of(key)], &["wrong deadline"]);
    }
}
