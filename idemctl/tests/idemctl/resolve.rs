use std::collections::BTreeSet;
use std::fs;

use idem_harness::nodes::{Node, options};
use idem_harness::process::program;
use idem_harness::require;
use idem_harness::wait::wait_until;
use idem_protocol::escape::escape;

use crate::support::{HOSTILE, abandon, begin, check, idemctl, install, json_lines, shell};

pub(crate) fn server() -> Node {
    let node = Node::primary(options());
    fs::write(node.dir.path().join("result"), "\"receipt\"").unwrap();
    fs::write(node.dir.path().join("other"), "not json").unwrap();
    node
}

#[test]
fn each_action_changes_only_an_abandoned_or_forced_operation() {
    let node = server();
    for (action, word) in [
        ("--completed result", "completed"),
        ("--abort", "aborted"),
        ("--postpone 3d", "postponed"),
    ] {
        node.ask("FLUSHALL; IDEM running BEGIN f o 600000 HOLD 500000; IDEM unheld BEGIN f o 600000");
        node.ask("IDEM done BEGIN f o 600000; IDEM done COMPLETE f o first");
        abandon(&node, ["dead"]);
        let records = || {
            ["running", "unheld", "done", "dead"]
                .map(|key| node.ask(&format!("GET {key}; PEXPIRETIME {key}")))
        };
        let before = records();
        for (key, code, text) in [
            ("running --owner o", 2, "pass --force"),
            ("unheld --owner o", 2, "pass --force"),
            ("done --owner o --force", 2, "unchanged"),
            ("nothing --owner o --force", 2, "missing"),
            ("dead --owner dead --db 1", 2, "missing"),
            ("dead --owner dead --dry-run", 0, "would-"),
            ("dead --owner o --force", 2, "replaced"),
        ] {
            check(
                &idemctl(&node, &format!("resolve ADDR {key} {action}")),
                code,
                text,
            );
        }
        assert_eq!(records(), before, "{action}");
        for key in [
            "dead --owner dead",
            "running --owner o --force",
            "unheld --owner o --force",
        ] {
            check(&idemctl(&node, &format!("resolve ADDR {key} {action}")), 0, word);
        }
        let state = &json_lines(&idemctl(&node, "inspect ADDR dead --json"))[0];
        match word {
            "completed" => assert_eq!(state["result"], "\"receipt\""),
            "aborted" => assert_eq!(state["state"], "missing"),
            _ => assert!(state["state"] == "abandoned" && state["ttl_ms"].as_u64() > Some(2 * 86_400_000)),
        }
    }
}

#[test]
fn a_repeat_is_harmless_and_postpone_never_shortens() {
    let node = server();
    abandon(&node, ["k"]);
    check(
        &idemctl(&node, "resolve ADDR k --postpone 1s"),
        0,
        "expires in 23h",
    );
    check(
        &idemctl(&node, "resolve ADDR k --postpone 8d"),
        1,
        "idem-max-ttl-ms",
    );
    check(
        &idemctl(&node, "resolve ADDR --prefix '' --postpone 7d"),
        0,
        "1 postponed",
    );
    check(
        &idemctl(&node, "resolve ADDR k --owner dead --completed - < /dev/null"),
        1,
        "input is empty",
    );
    check(
        &idemctl(&node, "resolve ADDR k --owner dead --completed - < other"),
        0,
        "not JSON",
    );
    check(
        &idemctl(&node, "resolve ADDR k --owner dead --completed other"),
        0,
        "completed",
    );
    check(
        &idemctl(&node, "resolve ADDR k --owner dead --completed result"),
        2,
        "inspect its result",
    );
    check(&idemctl(&node, "inspect ADDR k"), 0, "in 6d 23h");
    assert_eq!(begin(&node, b"k"), ("completed".into(), b"not json".to_vec()));
}

#[test]
fn hostile_keys_and_results_pass_through_unchanged_and_print_harmlessly() {
    let node = server();
    let keys = HOSTILE.map(|suffix| [b"-", suffix].concat());
    abandon(&node, &keys);
    install(&node.dir.path().join("echo"), "echo done; exec cat");
    install(&node.dir.path().join("fail"), "cat >&2; exit 3");
    install(&node.dir.path().join("babble"), "exec cat");
    // Each key in the table is one word for a shell.
    for row in idemctl(&node, "pending ADDR").stdout.lines().skip(1) {
        let (key, _) = row.split_once("  abandoned  ").unwrap();
        check(
            &idemctl(&node, &format!("inspect ADDR {key}")),
            0,
            "abandoned: its hold",
        );
    }
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix - --unnamed --ask ./fail --yes --binary-keys",
        ),
        2,
        "8 unknown",
    );
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix - --unnamed --ask ./babble --yes --binary-keys",
        ),
        2,
        "8 unknown",
    );
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix - --unnamed --ask ./echo --yes --binary-keys",
        ),
        2,
        "not JSON",
    );
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix - --unnamed --ask ./echo --binary-keys --raw --dry-run",
        ),
        0,
        "8 would-complete",
    );
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix - --unnamed --ask ./echo --yes --binary-keys --raw",
        ),
        0,
        "8 completed",
    );
    for (key, suffix) in keys.iter().zip(HOSTILE) {
        assert_eq!(begin(&node, key), ("completed".into(), suffix.to_vec()));
        for format in ["", "--json"] {
            let word = escape(key).replace('\'', r"\x27");
            check(
                &idemctl(&node, &format!("inspect ADDR {format} -- '{word}'")),
                0,
                "completed",
            );
        }
    }
}

#[test]
fn only_a_clear_answer_resolves_an_operation() {
    let node = server();
    let answers = [
        ("done", "echo done; echo 1", "completed"),
        ("not-done", "printf not-done", "aborted"),
        ("silent", "true", "unknown"),
        ("crash", "echo not-done; exit 1", "unknown"),
        ("killed", "echo not-done; kill -9 $$", "unknown"),
        ("more-words", "echo not-done yet", "unknown"),
        ("empty", "echo done", "unknown"),
        ("status", "echo done 200; echo 1", "unknown"),
        (
            "huge",
            "echo done; head -c 9000000 /dev/zero | tr '\\0' 1",
            "unknown",
        ),
        ("noisy", "head -c 900000 /dev/zero >&2; echo not-done", "aborted"),
    ];
    abandon(&node, answers.map(|(key, ..)| format!("op:{key}")));
    abandon(&node, ["other-prefix"]);
    node.ask("IDEM op:running BEGIN f o 600000 HOLD 500000; IDEM op:unheld BEGIN f o 600000");
    let cases: String = answers
        .iter()
        .map(|(key, script, _)| format!("{key}) {script} ;;\n"))
        .collect();
    install(
        &node.dir.path().join("ask"),
        &format!("case $(cat) in\n{cases}*) echo not-done ;;\nesac"),
    );
    check(
        &idemctl(&node, "resolve ADDR --prefix op: --unnamed --ask ./absent --yes"),
        1,
        "cannot start ./absent",
    );
    // The program would answer `not-done` for the rest of these keys.
    for prefix in ["op", "op:n", "opé"] {
        check(
            &idemctl(
                &node,
                &format!("resolve ADDR --prefix {prefix} --unnamed --ask ./ask --yes"),
            ),
            64,
            "end with an ASCII separator",
        );
    }
    check(
        &idemctl(&node, "resolve ADDR --prefix 'op:*' --postpone 1d"),
        0,
        "excludes 11 abandoned operations",
    );
    let output = idemctl(
        &node,
        "resolve ADDR --prefix op: --unnamed --ask ./ask --yes --json",
    );
    check(&output, 2, "10 abandoned operations");
    let lines = json_lines(&output);
    for (key, _, outcome) in answers {
        let line = lines
            .iter()
            .find(|line| line["key"] == format!("op:{key}"))
            .unwrap();
        assert_eq!(line["outcome"], outcome, "{line}");
    }
    assert_eq!(node.info("idem_pending_records"), "10");
}

/// Each key is `a:` and up to three bytes that a shell may treat specially.
#[test]
#[ignore = "slow"]
fn a_shell_reads_each_key_exactly_or_is_not_asked() {
    let node = server();
    let bytes = ["", "1", " ", "\t", "\n", "\r", "\0", "\\"];
    let mut keys = BTreeSet::new();
    for first in bytes {
        for second in bytes {
            keys.extend(bytes.map(|third| format!("a:{first}{second}{third}")));
        }
    }
    abandon(&node, &keys);
    // The program aborts an operation only if `read` has changed its key.
    install(
        &node.dir.path().join("ask"),
        r#"read line; [ "a:$line" = "$IDEM_KEY" ] && echo same || echo not-done"#,
    );
    let output = idemctl(
        &node,
        "resolve ADDR --prefix a: --unnamed --ask ./ask --rate 1000 --yes",
    );
    check(&output, 2, "answered `same`");
    assert_eq!(node.info("idem_pending_records"), keys.len().to_string());

    // With the flag, IDEM_KEY still has each key without a NUL.
    install(
        &node.dir.path().join("ask"),
        r#"[ "a:$(cat; echo .)" = "$IDEM_KEY." ] && echo not-done"#,
    );
    let output = idemctl(
        &node,
        "resolve ADDR --prefix a: --unnamed --ask ./ask --rate 1000 --yes --binary-keys",
    );
    let without_nul = keys.iter().filter(|key| !key.contains('\0')).count();
    check(&output, 2, &format!(" {without_nul} aborted"));
}

/// A shell reads `a:b:1\n` and `a:b:\01` as `a:b:1`.
#[test]
fn a_program_gets_the_whole_key_whatever_the_prefix_and_never_a_lookalike() {
    let node = server();
    let long = format!("a:b:{}", "1".repeat(200_000));
    abandon(&node, ["a:b:1", "a:b:1\n", "a:b:\x001"]);
    // BEGIN refuses so long a key, but SET does not.
    let mut client = node.client();
    let record = client.ask("GET a:b:1").as_bytes().unwrap().to_vec();
    client
        .call(&[b"SET", long.as_bytes(), &record, b"EX", b"600"])
        .unwrap();
    install(
        &node.dir.path().join("ask"),
        "echo done; printf '\"%s\"' $IDEM_KEY",
    );
    for prefix in ["''", "a:", "a:b:"] {
        let output = idemctl(
            &node,
            &format!("resolve ADDR --prefix {prefix} --unnamed --ask ./ask --raw --dry-run"),
        );
        check(&output, 2, "3 unknown, 1 would-complete");
    }
    check(
        &idemctl(&node, "resolve ADDR --prefix a: --unnamed --ask ./ask --yes"),
        2,
        "1 completed",
    );
    assert_eq!(begin(&node, b"a:b:1").1, b"\"a:b:1\"");
}

#[test]
#[ignore = "needs the program `script`"]
fn a_person_must_confirm_a_result_that_is_not_json() {
    require::program("script");
    let node = server();
    abandon(&node, ["k"]);
    for (flag, code, text) in [("", 1, "pass --raw"), ("--raw", 0, "completed")] {
        let line = format!(
            "script -qec 'idemctl resolve {} k --owner dead --completed other {flag}' /dev/null",
            node.address
        );
        check(&program::run(shell(node.dir.path()).arg(line), b""), code, text);
    }
}

/// The program itself changes the record between idemctl's scan and its command.
#[test]
fn an_answer_about_one_attempt_never_touches_another() {
    for (answer, change, code, outcome, state) in [
        (
            "not-done",
            "IDEM k: ABORT f old; IDEM k: BEGIN f new 600000",
            0,
            "replaced",
            "pending",
        ),
        (
            "done\n1",
            "IDEM k: ABORT f old; IDEM k: BEGIN f new 600000",
            2,
            "replaced",
            "pending",
        ),
        ("not-done", "IDEM k: ABORT f old", 0, "aborted", "missing"),
        ("done\n1", "IDEM k: ABORT f old", 2, "missing", "missing"),
        (
            "not-done",
            "IDEM k: COMPLETE f old 2",
            2,
            "unchanged",
            "completed",
        ),
        ("done\n1", "IDEM k: COMPLETE f old 2", 2, "unchanged", "completed"),
    ] {
        let node = server();
        node.ask("IDEM k: BEGIN f old 600000 HOLD 1");
        abandon(&node, ["timer"]);
        let script = format!("touch asked; until [ -e changed ]; do sleep 0.02; done; echo '{answer}'");
        install(&node.dir.path().join("ask"), &script);
        std::thread::scope(|scope| {
            let resolving =
                scope.spawn(|| idemctl(&node, "resolve ADDR --prefix k: --unnamed --ask ./ask --yes"));
            idem_harness::wait::wait_until("the program runs", || node.dir.path().join("asked").exists());
            node.ask(change);
            fs::write(node.dir.path().join("changed"), "").unwrap();
            check(&resolving.join().unwrap(), code, outcome);
        });
        assert_eq!(
            json_lines(&idemctl(&node, "inspect ADDR k: --json"))[0]["state"],
            state
        );
    }
}

#[test]
fn the_owner_of_a_plain_driver_has_no_marks() {
    let node = server();
    fs::write(node.dir.path().join("receipt"), "42").unwrap();
    for owner in ["http-worker-7f3a", "enc-01234567-worker", "idemd1:http-7f3a"] {
        let begin = format!("IDEM {owner} BEGIN f {owner} 600000 HOLD 1");
        node.ask(&begin);
        wait_until("the hold has ended", || node.ask(&begin).contains("abandoned"));
        let resolve = format!("resolve ADDR {owner} --owner {owner} --completed receipt");
        check(&idemctl(&node, &resolve), 0, "completed");
        assert_eq!(node.ask(&begin), "[completed 42]");
    }
}
