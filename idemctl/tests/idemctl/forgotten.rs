//! Kept, forgotten and released records in `pending`, `inspect`, `status` and `resolve KEY`.

use idem_harness::nodes::{Node, options};
use idem_protocol::Deadline;
use serde_json::{Value, json};

use crate::support::{
    HOUR_MS, abandon, abandon_kept, abandoned_before, begin_kept, check, idemctl, json_lines, without_horizon,
};

#[test]
fn each_kind_of_record_is_shown_with_advice_that_fits() {
    let node = without_horizon(Node::primary(options()));
    abandon_kept(
        &node,
        [
            ("a-young", HOUR_MS),
            ("b-old", 2 * HOUR_MS),
            ("c-late", 30 * HOUR_MS),
        ],
    );
    node.settle();
    assert_eq!(node.number("idem_abandoned_records"), 3);
    let status = idemctl(&node, "status ADDR");
    check(&status, 2, "3 records: 0 completed, 0 running, 3 abandoned\n");
    check(
        &status,
        2,
        "For 1 of them, the record of an earlier attempt may be lost",
    );
    check(&status, 2, "warning: abandoned");
    assert!(
        !status.stdout.contains("run again") && !status.stdout.contains("--postpone"),
        "{status:?}"
    );

    // Only the server makes a record forgotten, and not the name of its owner.
    node.ask("IDEM d-plain BEGIN f o-forgotten 600000 HOLD 1");
    abandon(&node, ["e-plain"]);
    let lines = json_lines(&idemctl(&node, "pending ADDR --json"));
    let keys_where = |has_property: fn(&Value) -> bool| {
        let matching = lines.iter().filter(|line| has_property(line));
        Vec::from_iter(matching.map(|line| line["key"].as_str().unwrap()))
    };
    assert_eq!(
        keys_where(|_| true),
        ["d-plain", "e-plain", "c-late", "b-old", "a-young"]
    );
    assert_eq!(
        keys_where(|line| line["kept"].as_bool().unwrap()),
        ["b-old", "a-young"]
    );
    assert_eq!(
        keys_where(|line| line["forgotten"].as_bool().unwrap()),
        ["c-late"]
    );
    assert_eq!(
        keys_where(|line| line["created_ms"].is_u64()),
        ["c-late", "b-old", "a-young"]
    );
    assert_eq!(lines[3]["deadline_ms"], Deadline::KEPT.get());
    let table = idemctl(&node, "pending ADDR").stdout;
    let rows = Vec::from_iter(table.lines());
    assert!(
        rows[3].contains("abandoned, record may be lost") && rows[3].contains("1d 6h ago"),
        "{table}"
    );
    assert!(rows[4].contains("m ago  never  "), "{table}");

    for (key, texts) in [
        ("b-old", ["deadline     none: ", "created      2h "]),
        (
            "c-late",
            [
                "abandoned, record may be lost: ",
                "a later retry is then abandoned again",
            ],
        ),
    ] {
        let output = idemctl(&node, &format!("inspect ADDR {key}"));
        texts.iter().for_each(|text| check(&output, 0, text));
        assert!(!output.stdout.contains("run again"), "{output:?}");
        check(
            &idemctl(&node, &format!("resolve ADDR {key} --postpone 8d")),
            0,
            "not-needed",
        );
    }
    check(&idemctl(&node, "inspect ADDR e-plain"), 0, "can then run again");

    assert_eq!(
        idemctl(&node, "resolve ADDR c-late --owner dead-forgotten --abort").stdout,
        "aborted    c-late\n"
    );
    check(
        &idemctl(&node, "inspect ADDR c-late"),
        0,
        "missing, aborted: an abort has freed the key, so a retry",
    );
    assert_eq!(
        json_lines(&idemctl(&node, "inspect ADDR c-late --json")),
        [
            json!({ "key": "c-late", "state": "missing", "released": true, "created_ms": lines[2]["created_ms"] })
        ]
    );
    node.settle();
    assert_eq!(node.number("idem_abandoned_records"), 4);
    let counts = "5 records: 0 completed, 0 running, 4 abandoned, 1 aborted\n";
    check(&idemctl(&node, "status ADDR"), 2, counts);
    assert_eq!(node.ask(&begin_kept("c-late", 30 * HOUR_MS)), "[acquired]");
}

#[test]
fn an_abort_says_when_the_next_retry_will_be_forgotten() {
    let node = without_horizon(Node::primary(options()));
    abandon_kept(&node, [("before", HOUR_MS)]);
    node.ask("HORIZON SET 0");
    abandon(&node, ["timer"]);
    for command in [
        &format!("--prefix before {} --abort --dry-run", abandoned_before(&node)),
        "before --owner dead --abort --dry-run",
        "before --owner dead --abort",
    ] {
        check(
            &idemctl(&node, &format!("resolve ADDR {command}")),
            0,
            "abandoned once more",
        );
    }
    check(&idemctl(&node, "inspect ADDR before"), 0, "abandoned once more");
    let retry = || node.ask(&begin_kept("before", 2 * HOUR_MS));
    assert!(retry().starts_with("[abandoned dead-forgotten"));
    assert_eq!(
        idemctl(&node, "resolve ADDR before --owner dead-forgotten --abort").stdout,
        "aborted    before\n"
    );
    assert_eq!(retry(), "[acquired]");

    let retry = || node.ask("IDEM held BEGIN f o 6000000 HOLD 600000 KEEP AGE 400000");
    assert_eq!(retry(), "[pending]");
    check(
        &idemctl(&node, "inspect ADDR held"),
        0,
        "pending, record may be lost: ",
    );
    check(
        &idemctl(&node, "resolve ADDR held --owner o-forgotten --abort"),
        2,
        "wait until then",
    );
    check(
        &idemctl(&node, "resolve ADDR held --owner o-forgotten --abort --force"),
        0,
        "may be abandoned again",
    );
    assert_eq!(retry(), "[pending]");
}
