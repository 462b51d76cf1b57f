//! The worker of an attempt in `pending` and `inspect`.

use idem_harness::nodes::{Node, options};
use serde_json::json;

use crate::support::{HOUR_MS, abandon, check, idemctl, json_lines, marked_owner, without_horizon};

#[test]
fn only_a_librarys_attempt_shows_a_worker_and_no_text_says_what_became_of_it() {
    let node = without_horizon(Node::primary(options()));
    for (key, marks, age_ms) in [
        ("call", "", 0),
        ("repeat", "repeatable-", 0),
        ("request", "http-", 0),
        ("lost", "", 30 * HOUR_MS),
    ] {
        let owner = marked_owner(marks);
        node.ask(&format!(
            "IDEM {key} BEGIN f {owner} 86400000 HOLD 1 KEEP AGE {age_ms}"
        ));
    }
    abandon(&node, ["opaque"]);
    for (key, has_worker) in [
        ("call", true),
        ("repeat", true),
        ("request", true),
        ("lost", false),
        ("opaque", false),
    ] {
        for command in [
            format!("pending ADDR --prefix {key}"),
            format!("inspect ADDR {key}"),
        ] {
            let text = idemctl(&node, &command).stdout;
            assert_eq!(text.contains("web-3 (pid 4711)"), has_worker, "{text}");
            assert!(
                ["died", "hangs", "failed"]
                    .iter()
                    .all(|claim| !text.contains(claim)),
                "{text}"
            );
            let line = &json_lines(&idemctl(&node, &format!("{command} --json")))[0];
            let expected = if has_worker {
                json!(["web-3", 4711])
            } else {
                json!([null, null])
            };
            assert_eq!(json!([line["worker_host"], line["worker_pid"]]), expected);
        }
    }
    // The operator gets an owner only together with the advice to ask afterwards.
    assert!(!idemctl(&node, "pending ADDR").stdout.contains("idemd1:"));
    check(
        &idemctl(&node, "inspect ADDR shop:refund:"),
        0,
        "if it is a prefix",
    );
}
