//! `resolve --prefix`: the selection, the confirmation, the batches and `--stream`.

use std::fs;

use idem_harness::nodes::{Node, options};
use idem_harness::require;
use idem_harness::shards::{Shards, key_in};
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use crate::support::{
    HOUR_MS, abandon, abandon_kept, abandon_request, abandoned_before, begin, begin_kept, check, idemctl,
    in_terminal, install, json_lines, without_horizon,
};

/// The lines of a `--stream` program that set `key` for each question.
const READ_KEY: &str = r#"while read -r line; do key=${line#*:\"}; key=${key%%\"*}"#;

fn pending_keys(node: &Node) -> Value {
    let lines = json_lines(&idemctl(node, "pending ADDR --json"));
    Value::from_iter(lines.iter().map(|line| line["key"].clone()))
}

#[test]
fn the_server_logs_each_key_that_idemctl_resolves() {
    let node = Node::primary(options());
    abandon(&node, (0..2500).map(|number| format!("p:{number}")));
    node.ask("IDEM running BEGIN f o 600000 HOLD 500000");
    let abort = format!(
        "resolve ADDR --prefix p: {} --abort --yes",
        abandoned_before(&node)
    );
    check(&idemctl(&node, &abort), 0, "");
    check(
        &idemctl(&node, "resolve ADDR running --owner o --abort --force"),
        0,
        "",
    );
    node.wait_for_log(r#"action="IDEM ABORT" db=0 object="running""#);
    assert_eq!(node.server().stderr().matches("by force").count(), 1);
    assert_eq!(node.server().stderr().matches(r#"object="p:"#).count(), 2500);
}

#[test]
fn prefix_and_age_select_only_abandoned_operations_after_a_preview() {
    let node = without_horizon(Node::primary(options()));
    abandon_kept(
        &node,
        [("p:1h", 1), ("p:3h", 3), ("p:5h", 5), ("p:30h", 30), ("q:3h", 3)]
            .map(|(key, hours)| (key, hours * HOUR_MS)),
    );
    abandon(&node, ["p:plain"]);
    node.ask("IDEM p:running BEGIN f o 86400000 HOLD 500000 KEEP AGE 14400000");
    fs::write(node.dir.path().join("result"), "\"receipt\"").unwrap();
    fs::write(node.dir.path().join("other"), "not json").unwrap();
    install(&node.dir.path().join("ask"), "echo not-done");
    let (before, time) = (pending_keys(&node), abandoned_before(&node));
    for (flags, code, text) in [
        ("--abort", 1, "add --yes to abort 5 operations"),
        ("--completed result", 1, "add --yes to complete 5 operations"),
        ("--unnamed --ask ./ask", 1, "add --yes to resolve 5 operations"),
        ("--completed other --yes", 1, "not JSON"),
        (
            "--abort --yes --older-than 3h --newer-than 2h",
            64,
            "must be less than",
        ),
        (
            "--abort --yes --older-than 2d",
            0,
            "exclude 1 abandoned operation without KEEP",
        ),
        (
            "--abort --yes --dry-run",
            0,
            "keys: p:plain, p:30h, p:5h, p:3h, p:1h\n",
        ),
        (
            "--abort --dry-run",
            0,
            "1 whose record may be lost, so possibly completed",
        ),
        ("--abort --dry-run", 0, "(1d 6h ago) to "),
    ] {
        check(
            &idemctl(&node, &format!("resolve ADDR --prefix p: {time} {flags}")),
            code,
            text,
        );
        assert_eq!(pending_keys(&node), before, "{flags}");
    }

    let resolve = |flags: &str| idemctl(&node, &format!("resolve ADDR --prefix p: {time} --yes {flags}"));
    let output = resolve("--older-than 2h --newer-than 6h --abort");
    assert_eq!(
        (output.code, &*output.stdout),
        (Some(0), "aborted    p:5h\naborted    p:3h\n")
    );
    check(&resolve("--newer-than 2h --completed result"), 0, "1 completed");
    assert_eq!(node.ask(&begin_kept("p:1h", 0)), "[completed \"receipt\"]");
    assert_eq!(
        pending_keys(&node),
        json!(["p:plain", "p:30h", "p:running", "q:3h"])
    );
    check(&resolve("--abort"), 0, "2 aborted");
    assert_eq!(pending_keys(&node), json!(["p:running", "q:3h"]));
}

#[test]
#[ignore = "needs the program `script`"]
fn a_confirmation_covers_only_the_attempts_of_its_preview() {
    require::program("script");
    let node = without_horizon(Node::primary(options()));
    abandon_kept(&node, ["p:same", "p:retried", "p:completed"].map(|key| (key, 0)));
    let command = &format!("resolve ADDR --prefix p: {} --abort", abandoned_before(&node));
    check(&in_terminal(&node, command, "PING", ""), 1, "cancelled");
    let changes = "IDEM p:retried ABORT f dead; IDEM p:retried BEGIN f new 600000 HOLD 500000 KEEP; \
                   IDEM p:completed COMPLETE f dead 1; IDEM p:new BEGIN f dead 600000 HOLD 1 KEEP";
    check(
        &in_terminal(&node, command, changes, "y"),
        2,
        "1 aborted, 1 replaced, 1 unchanged",
    );
    assert_eq!(pending_keys(&node), json!(["p:retried", "p:new"]));
    assert_eq!(node.ask(&begin_kept("p:completed", 0)), "[completed 1]");
}

#[test]
fn thousands_of_operations_in_two_databases_share_their_syncs() {
    let node = without_horizon(Node::primary(options()));
    let keys = Vec::from_iter((0..2500).map(|number| format!("p:{number}")));
    node.ask(&format!("SELECT 3; {}", begin_kept("p:7", 0)));
    abandon_kept(&node, keys.iter().map(|key| (&**key, 0)));
    let syncs = node.number("wal_syncs");
    let abort = format!(
        "resolve ADDR --prefix p: {} --abort --yes",
        abandoned_before(&node)
    );
    let output = idemctl(&node, &abort);
    check(&output, 0, "2501 aborted");
    assert_eq!(output.stdout.lines().count(), 2501);
    assert_eq!(node.number("idem_released_records"), 2501);
    assert!(node.number("wal_syncs") - syncs < 1000);
}

/// The program answers only after half of the first shard's keys have moved.
#[test]
fn a_batch_follows_the_slots_that_move_after_the_preview() {
    let shards = Shards::created(&[1, 1], &options());
    shards.run("horizon @0 --clear --yes");
    let keys = ["0", "1", "2", "3", "16382", "16383"].map(|slot| key_in("p:", slot));
    abandon_kept(shards[0].primary(), keys[..4].iter().map(|key| (&**key, 0)));
    abandon_kept(shards[1].primary(), keys[4..].iter().map(|key| (&**key, 0)));
    let node = shards[0].primary();
    let dir = shards[0].primary().dir.path();
    let script = format!(
        r#"touch asked; until [ -e moved ]; do sleep 0.02; done
        {READ_KEY}; echo "{{\"key\":\"$key\",\"answer\":\"not-done\"}}"; done"#
    );
    install(&dir.join("ask"), &script);
    std::thread::scope(|scope| {
        let resolving = scope.spawn(|| {
            idemctl(
                node,
                "resolve ADDR --prefix p: --unnamed --ask ./ask --stream --yes",
            )
        });
        wait_until("the program runs", || dir.join("asked").exists());
        shards.move_slots(0, 1, "0-1");
        fs::write(dir.join("moved"), "").unwrap();
        check(&resolving.join().unwrap(), 0, "6 aborted");
    });
    assert_eq!(pending_keys(node), json!([]));
}

#[test]
fn one_program_answers_for_all_keys() {
    let node = without_horizon(Node::primary(options()));
    let answers = [
        ("done", r#""answer":"done","result":"{\"id\": 1}""#, "completed"),
        ("unknown", r#""answer":"unknown""#, "unknown"),
        ("text", r#""answer":"done","result":"receipt""#, "unknown"),
        ("empty", r#""answer":"done""#, "unknown"),
        (
            "idem:http:v1:a",
            r#""answer":"done","result":"paid","status":201,"content_type":"text/plain""#,
            "completed",
        ),
        ("late", r#""answer":"not-done""#, "aborted"),
    ];
    abandon_kept(
        &node,
        [
            ("done", 0),
            ("unknown", 0),
            ("text", 0),
            ("empty", 0),
            ("late", 30 * HOUR_MS),
        ],
    );
    let id = abandon_request(&node, "idem:http:v1:a");
    abandon(&node, ["done\n"]);
    let cases =
        answers.map(|(key, fields, _)| format!(r#"{key}) printf '%s\n' '{{"key":"{key}",{fields}}}' ;;"#));
    let script = format!(
        "echo started >> starts\n{READ_KEY}; printf '%s\\n' \"$line\" >> questions\ncase $key in\n{}\nesac; done",
        cases.join("\n")
    );
    install(&node.dir.path().join("ask"), &script);
    let created_ms = json_lines(&idemctl(&node, "inspect ADDR late --json"))[0]["created_ms"].clone();
    let output = idemctl(
        &node,
        "resolve ADDR --prefix '' --unnamed --ask ./ask --stream --yes --json",
    );
    check(&output, 2, "pass --binary-keys");
    let lines = json_lines(&output);
    for (key, _, outcome) in answers {
        let line = lines.iter().find(|line| line["key"] == key).unwrap();
        assert_eq!(line["outcome"], outcome, "{line}");
    }
    assert_eq!(node.ask(&begin_kept("done", 0)), r#"[completed {"id": 1}]"#);
    check(
        &idemctl(&node, "inspect ADDR idem:http:v1:a"),
        0,
        "content-type: text/plain",
    );
    assert_eq!(begin(&node, b"done\n").0, "abandoned");

    let read = |name| fs::read_to_string(node.dir.path().join(name)).unwrap();
    assert_eq!(read("starts"), "started\n");
    let questions = read("questions");
    assert_eq!(
        serde_json::from_str::<Value>(questions.lines().next().unwrap()).unwrap(),
        json!({ "key": "late", "db": 0, "hashed": false, "operation": null, "created_ms": created_ms, "forgotten": true, "name": "", "note": "" })
    );
    assert!(questions.contains(&id));
}

/// The program answers correctly for the first key, and misbehaves for the second one.
#[test]
fn a_dead_or_confused_program_leaves_the_remaining_operations_pending() {
    let node = without_horizon(Node::primary(options()));
    abandon_kept(&node, [("second", HOUR_MS), ("third", 0)]);
    for (fault, text) in [
        ("exit 0", "has exited"),
        (r"printf 'no \033 token' >&2; exit 1", r"program: no \x1b token"),
        ("echo not-done", "has printed `not-done`, which is not an answer"),
        (
            r#"echo '{"key":"first","answer":"not-done"}'"#,
            "has answered for another key",
        ),
        (r#"echo '{"key":"second","answer":"no"}'"#, "unknown variant"),
        (
            r#"echo '{"key":"second","answer":"done","reslut":"1"}'"#,
            "unknown field",
        ),
    ] {
        abandon_kept(&node, [("first", 2 * HOUR_MS)]);
        let script = format!(
            r#"{READ_KEY}; [ $key != second ] || {{ {fault}; }}; echo "{{\"key\":\"$key\",\"answer\":\"not-done\"}}"; done"#
        );
        install(&node.dir.path().join("ask"), &script);
        let output = idemctl(
            &node,
            "resolve ADDR --prefix '' --unnamed --ask ./ask --stream --yes",
        );
        check(&output, 2, text);
        check(&output, 2, "The remaining operations stay pending");
        assert_eq!(output.stdout, "aborted    first\n");
        assert_eq!(pending_keys(&node), json!(["second", "third"]), "{fault}");
    }
}

/// A busy machine can only lengthen a run, so the lower bound is safe.
#[test]
fn the_questions_keep_to_their_rate() {
    let node = without_horizon(Node::primary(options()));
    let keys = Vec::from_iter((0..9).map(|number| format!("p:{number}")));
    abandon_kept(&node, keys.iter().map(|key| (&**key, 0)));
    install(&node.dir.path().join("ask"), "echo not-done");
    let script = format!(r#"{READ_KEY}; echo "{{\"key\":\"$key\",\"answer\":\"not-done\"}}"; done"#);
    install(&node.dir.path().join("stream"), &script);
    for (flags, least_ms) in [
        ("--unnamed --ask ./ask", 800),
        ("--unnamed --ask ./stream --stream --rate 5", 1600),
    ] {
        let began = std::time::Instant::now();
        let output = idemctl(&node, &format!("resolve ADDR --prefix p: {flags} --dry-run"));
        check(&output, 0, "9 would-abort");
        assert!(
            began.elapsed().as_millis() >= least_ms,
            "{flags}: {:?}",
            began.elapsed()
        );
    }
}
