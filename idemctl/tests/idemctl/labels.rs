//! The names and the notes of unfinished operations.

use std::fs;

use idem_harness::nodes::{Node, options};
use idem_protocol::escape::unescape;
use serde_json::Value;

use crate::support::{HOSTILE, abandoned_before, check, idemctl, install, json_lines, wait_for_holds};

fn abandon_labelled(node: &Node, key: &str, name: impl AsRef<[u8]>, note: impl AsRef<[u8]>) {
    let begin = format!("IDEM {key} BEGIN f o 600000 HOLD 1 KEEP");
    let mut command = Vec::from_iter(begin.split(' ').map(str::as_bytes));
    command.extend([b"NAME", name.as_ref(), b"NOTE", note.as_ref()]);
    node.client().call(&command).unwrap();
    wait_for_holds(node);
}

fn read(node: &Node, file: &str) -> String {
    fs::read_to_string(node.dir.path().join(file)).unwrap_or_default()
}

/// The helper that runs idemctl also asserts that the output is harmless in a terminal.
#[test]
fn any_label_is_shown_as_text_and_its_name_can_be_pasted() {
    let node = Node::primary(options());
    for (index, bytes) in HOSTILE.iter().enumerate().skip(1) {
        let key = format!("k{index}");
        abandon_labelled(&node, &key, bytes, bytes);
        let json = &json_lines(&idemctl(&node, &format!("inspect ADDR {key} --json")))[0];
        for part in ["name", "note"] {
            assert_eq!(unescape(json[part].as_str().unwrap()).unwrap(), *bytes);
        }
        let shown = idemctl(&node, &format!("inspect ADDR {key}")).stdout;
        let row = |title| shown.lines().find_map(|line| line.strip_prefix(title)).unwrap();
        let word = row("name         ");
        assert_eq!(row("note         "), word);
        let listed = idemctl(&node, "pending ADDR").stdout;
        assert_eq!(listed.lines().count(), 1 + index);
        assert!(
            listed.lines().any(|line| line.matches(word).count() == 2),
            "{listed}"
        );
        let selected = idemctl(
            &node,
            &format!("resolve ADDR --prefix k --name {word} --postpone 1d --json"),
        );
        assert_eq!(
            Vec::from_iter(json_lines(&selected).iter().map(|line| &line["key"])),
            [&*key]
        );
    }
}

#[test]
fn a_record_without_a_label_shows_none() {
    let node = Node::primary(options());
    abandon_labelled(&node, "k", "", "");
    let listed = idemctl(&node, "pending ADDR").stdout;
    assert!(listed.lines().next().unwrap().ends_with("WORKER"), "{listed}");
    for command in ["inspect ADDR k", "inspect ADDR k --json", "pending ADDR --json"] {
        let shown = idemctl(&node, command).stdout;
        assert!(!shown.contains("name") && !shown.contains("note"), "{shown}");
    }
}

#[test]
fn a_program_is_asked_about_one_name_at_a_time() {
    let node = Node::primary(options());
    install(
        &node.dir.path().join("ask"),
        r#"echo "$IDEM_KEY,$IDEM_NAME,$IDEM_NOTE" >>asked; echo not-done"#,
    );
    let resolve = |flags: &str| {
        idemctl(
            &node,
            &format!("resolve ADDR --prefix p: --ask ./ask --yes {flags}"),
        )
    };
    abandon_labelled(&node, "p:old", "", "");
    check(&resolve(""), 1, "\n  --unnamed  (1 operation)");

    let traced = format!("trace={} order 17", "a".repeat(32));
    abandon_labelled(&node, "p:charge", "shop POST /pay", traced);
    for number in 0..2 {
        abandon_labelled(&node, &format!("p:refund{number}"), "refund", "");
    }
    let flags = "\n  --name refund  (2 operations)\n  --unnamed  (1 operation)\n  --name 'shop POST /pay'  (1 operation)\n";
    check(&resolve(""), 1, flags);
    check(
        &resolve("--name refunds"),
        0,
        "--name excludes 4 abandoned operations",
    );
    assert_eq!(
        (read(&node, "asked"), node.number("idem_aborted")),
        (String::new(), 0)
    );

    check(&resolve("--name 'shop POST /pay'"), 0, "found, 1 aborted");
    check(&resolve("--unnamed"), 0, "found, 1 aborted");
    assert_eq!(
        read(&node, "asked"),
        "p:charge,shop POST /pay,order 17\np:old,,\n"
    );
    check(&resolve(""), 0, "found, 2 aborted");

    abandon_labelled(&node, "p:any", "shop POST", "");
    check(&resolve(""), 1, "can belong to any route");
    check(&resolve("--name 'shop POST'"), 0, "found, 1 aborted");
}

#[test]
fn the_list_of_names_is_bounded_and_a_name_narrows_every_decision() {
    let node = Node::primary(options());
    for number in 0..25 {
        abandon_labelled(&node, &format!("p:{number}"), format!("n{number}"), "note");
    }
    let refused = idemctl(&node, "resolve ADDR --prefix p: --ask ./absent --yes");
    check(&refused, 1, "and 15 operations with 15 other names");
    assert_eq!(refused.stderr.lines().count(), 12);

    fs::write(node.dir.path().join("result"), "1").unwrap();
    let resolve = format!("resolve ADDR --prefix p: {} --yes", abandoned_before(&node));
    check(
        &idemctl(&node, &format!("{resolve} --name n1 --abort")),
        0,
        "found, 1 aborted",
    );
    check(
        &idemctl(&node, &format!("{resolve} --name n2 --completed result")),
        0,
        "found, 1 completed",
    );
    check(
        &idemctl(&node, &format!("{resolve} --unnamed --abort")),
        0,
        "0 abandoned operations found",
    );
    check(
        &idemctl(&node, "replace ADDR p:2 --completed result --yes"),
        0,
        "replaced",
    );
    check(
        &idemctl(&node, "replace ADDR p:3 --completed result --yes"),
        2,
        "has no result yet",
    );
}

#[test]
fn a_note_that_an_escape_changes_needs_a_flag() {
    let node = Node::primary(options());
    abandon_labelled(&node, "p:1", "charge", "a\0\nb");
    install(&node.dir.path().join("ask"), r#"printf %s "$IDEM_NOTE" >asked"#);
    install(&node.dir.path().join("stream"), "head -n 1 >streamed");
    for program in ["./ask", "./stream --stream"] {
        let resolve = format!("resolve ADDR --prefix p: --ask {program} --yes");
        check(
            &idemctl(&node, &resolve),
            2,
            "the note has a backslash or an unprintable byte",
        );
        idemctl(&node, &format!("{resolve} --binary-keys"));
    }
    let question: Value = serde_json::from_str(&read(&node, "streamed")).unwrap();
    assert_eq!(question["name"], "charge");
    assert_eq!(question["note"], read(&node, "asked"));
    assert_eq!(read(&node, "asked"), r"a\x00\x0ab");
}
