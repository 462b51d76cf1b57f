//! The ids by which a provider knows an operation. The conformance suite tests them with each adapter.

use idem_harness::nodes::{Node, options};
use serde_json::Value;

use crate::support::{
    abandon_request, check, idemctl, install, json_lines, marked_owner, wait_for_holds, without_horizon,
};

fn vectors() -> Value {
    serde_json::from_str(include_str!("../../../clients/testdata/vectors.json")).unwrap()
}

/// Leaves an abandoned record, and a program that notes its variables and answers `not-done`.
fn abandon(node: &Node, key: &str, fingerprint: &str, owner: &str) {
    node.ask(&format!("IDEM {key} BEGIN {fingerprint} {owner} 600000 HOLD 1"));
    install(
        &node.dir.path().join("ask"),
        "echo \"$IDEM_KEY,$IDEM_HASHED,$IDEM_OPERATION\" >>asked; echo not-done",
    );
}

fn asked(node: &Node) -> String {
    std::fs::read_to_string(node.dir.path().join("asked")).unwrap()
}

#[test]
fn a_program_cannot_abort_a_request_without_its_derived_id() {
    let node = Node::primary(options());
    let vector = vectors()["http_derived"][1].take();
    let text = |name: &str| vector[name].as_str().unwrap();
    abandon(
        &node,
        text("key"),
        text("fingerprint"),
        &marked_owner("enc-12345678-http-"),
    );
    let resolve = "resolve ADDR --prefix payments: --unnamed --ask ./ask --yes";
    check(&idemctl(&node, resolve), 2, "pass --derive");
    check(&idemctl(&node, "pending ADDR"), 0, "abandoned request");
    check(
        &idemctl(&node, &format!("{resolve} --derive 'a b'")),
        64,
        "1 to 64 characters",
    );
    check(
        &idemctl(&node, &format!("{resolve} --derive {}", text("name"))),
        2,
        "1 unknown",
    );
    assert_eq!(
        asked(&node),
        format!("{0},1,\n{0},1,{1}\n", text("key"), text("derived"))
    );
}

#[test]
fn the_gateways_id_needs_no_name() {
    let node = Node::primary(options());
    let vector = vectors()["http_derived"][2].take();
    let text = |name: &str| vector[name].as_str().unwrap();
    abandon(
        &node,
        text("key"),
        text("fingerprint"),
        &marked_owner("http-gateway-"),
    );
    check(
        &idemctl(&node, "resolve ADDR --prefix idem: --unnamed --ask ./ask --yes"),
        0,
        "1 aborted",
    );
    assert_eq!(asked(&node), format!("{},1,{}\n", text("key"), text("derived")));
}

#[test]
fn an_executors_id_depends_only_on_its_key() {
    let node = Node::primary(options());
    let vector = vectors()["operations"][0].take();
    let text = |name: &str| vector[name].as_str().unwrap();
    let key = [text("prefix"), text("key")].concat();
    abandon(&node, &key, "f", "o");
    let resolve = format!(
        "resolve ADDR --prefix {} --unnamed --ask ./ask --yes --derive {}",
        text("prefix"),
        text("name")
    );
    check(&idemctl(&node, &resolve), 2, "1 unknown");
    assert_eq!(asked(&node), format!("{key},,{}\n", text("derived")));
}

/// Abandons the requests `pay:1` to `pay:3` of one route. The provider has charged only the last one, under `derive("charge")`.
fn three_requests(node: &Node, owner: &str) {
    for number in 1..=3 {
        node.ask(&format!(
            "IDEM pay:{number} BEGIN f {owner} 600000 HOLD 1 KEEP AGE {}",
            4000 - 1000 * number
        ));
    }
    wait_for_holds(node);
    let shown = json_lines(&idemctl(node, "inspect ADDR pay:3 --derive charge --json"));
    let id = shown[0]["derived_id"].as_str().unwrap();
    let status = if owner.contains("http-") { " 201" } else { "" };
    install(
        &node.dir.path().join("ask"),
        &format!(
            "echo $IDEM_KEY >>asked\n\
             case $IDEM_KEY,$IDEM_OPERATION in\n\
             *,{id}) echo done{status}; echo 1 ;;\n\
             pay:gateway,*) echo done 201; echo 1 ;;\n\
             *) echo not-done ;;\n\
             esac"
        ),
    );
}

#[test]
fn a_derived_name_aborts_only_after_the_provider_has_recognized_it() {
    let resolve = "resolve ADDR --prefix pay: --unnamed --ask ./ask --yes --derive";
    for marks in ["http-", ""] {
        let node = without_horizon(Node::primary(options()));
        three_requests(&node, &marked_owner(marks));
        // The gateway's id is right whatever the name, so its `done` is no proof.
        abandon_request(&node, "pay:gateway");
        let mistyped = idemctl(&node, &format!("{resolve} charges"));
        check(&mistyped, 2, "1 completed, 3 unknown");
        check(&mistyped, 2, "a wrong name in --derive");
        assert_eq!(node.number("idem_aborted"), 0);

        std::fs::remove_file(node.dir.path().join("asked")).unwrap();
        check(
            &idemctl(&node, &format!("{resolve} charge")),
            0,
            "2 aborted, 1 completed",
        );
        assert_eq!(asked(&node).matches("pay:3").count(), 1);
    }
}

/// The first request takes effect while its abort waits for the proof.
#[test]
fn a_withheld_answer_is_not_applied_without_a_new_question() {
    let node = without_horizon(Node::primary(options()));
    three_requests(&node, "o");
    let script = r#"for answer in not-done done done done; do
        read -r line; key=${line#*'"key":"'}
        echo "{\"key\": \"${key%%\"*}\", \"answer\": \"$answer\", \"result\": \"1\"}"
    done"#;
    install(&node.dir.path().join("stream"), script);
    let resolve = "resolve ADDR --prefix pay: --unnamed --ask ./stream --stream --derive charge --yes";
    check(&idemctl(&node, resolve), 0, "found, 3 completed");
}
