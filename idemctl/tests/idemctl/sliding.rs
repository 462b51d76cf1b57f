//! Failed HTTP requests, which expire once their retries have ended.

use idem_harness::nodes::{Node, options};

use crate::support::{abandon, abandon_kept, check, idemctl, json_lines, wait_for_holds, without_horizon};

fn fail_request(node: &Node, key: &str, options: &str) {
    node.ask(&format!(
        "IDEM {key} BEGIN f o 600000 HOLD 1 KEEP SLIDING {options}"
    ));
    wait_for_holds(node);
}

#[test]
fn a_sliding_record_is_told_from_every_other_kind() {
    let node = without_horizon(Node::primary(options()));
    fail_request(&node, "sliding", "AGE 60000");
    fail_request(&node, "forgotten", "AGE 600000");
    abandon_kept(&node, [("kept", 0)]);
    abandon(&node, ["plain"]);
    let lines = json_lines(&idemctl(&node, "pending ADDR --json"));
    let keys = Vec::from_iter(lines.iter().map(|line| line["key"].as_str().unwrap()));
    assert_eq!(keys, ["plain", "forgotten", "kept", "sliding"]);
    for (line, key) in lines.iter().zip(keys) {
        for kind in ["forgotten", "kept", "sliding"] {
            assert_eq!(line[kind] == true, key == kind, "{line}");
        }
    }
    check(&idemctl(&node, "pending ADDR"), 0, "7d 0h without a retry");
    let shown = idemctl(&node, "inspect ADDR sliding");
    check(&shown, 0, "each retry postpones it");
    assert!(
        !shown.stdout.contains("may be lost") && !shown.stdout.contains("--postpone"),
        "{shown:?}"
    );

    check(
        &idemctl(&node, "resolve ADDR sliding --postpone 1d"),
        0,
        "not-needed",
    );
    check(
        &idemctl(&node, "resolve ADDR sliding --postpone 8d"),
        2,
        "only a retry postpones",
    );
    let all = idemctl(&node, "resolve ADDR --prefix '' --postpone 2d");
    check(&all, 0, "--postpone excludes 1 failed request,");
    check(&all, 0, "2 not-needed, 1 postponed");
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix '' --older-than 30s --newer-than 5m --unnamed --ask true --dry-run",
        ),
        2,
        "keys: sliding\n",
    );
}

#[test]
fn failed_requests_fail_status_only_near_their_limit() {
    let node = Node::primary(options());
    let name = br"shop POST /a,b=\d";
    let begin = b"IDEM failed BEGIN f o 600000 HOLD 1 KEEP SLIDING NAME".split(|byte| *byte == b' ');
    node.client()
        .call(&Vec::from_iter(begin.chain([&name[..]])))
        .unwrap();
    node.wait_for("idem_abandoned_sliding_records", "1");
    check(&idemctl(&node, "status ADDR"), 0, "notice: failed-requests");

    let bytes = node.number("idem_sliding_bytes");
    node.ask(&format!("CONFIG SET maxmemory {}", 3 * bytes));
    let near = idemctl(&node, "status ADDR");
    check(&near, 2, "warning: failed-requests");
    check(&near, 2, r"--name 'shop POST /a,b=\\d' --ask");
    assert!(
        !idemctl(&node, "status ADDR --nodes-only")
            .stdout
            .contains("failed-requests")
    );
    node.ask(&format!("CONFIG SET maxmemory {}", 2 * bytes));
    check(
        &idemctl(&node, "status ADDR --nodes-only"),
        2,
        "critical: failed-requests",
    );

    node.ask("CONFIG SET maxmemory 0; IDEM failed ABORT f o");
    assert_eq!(node.number("idem_abandoned_sliding_records"), 0);
    assert!(!idemctl(&node, "status ADDR").stdout.contains("failed-requests"));
}
