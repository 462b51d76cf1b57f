//! The ids by which a provider knows an operation. The conformance suite tests them with each adapter.

use idem_harness::nodes::{Node, options};
use serde_json::Value;

use crate::support::{check, idemctl, install, marked_owner};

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
    let resolve = "resolve ADDR --prefix payments: --ask ./ask --yes";
    check(&idemctl(&node, resolve), 2, "pass --derive");
    check(&idemctl(&node, "pending ADDR"), 0, "abandoned request");
    check(
        &idemctl(&node, &format!("{resolve} --derive 'a b'")),
        64,
        "1 to 64 characters",
    );
    check(
        &idemctl(&node, &format!("{resolve} --derive {}", text("name"))),
        0,
        "1 aborted",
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
        &idemctl(&node, "resolve ADDR --prefix idem: --ask ./ask --yes"),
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
        "resolve ADDR --prefix {} --ask ./ask --yes --derive {}",
        text("prefix"),
        text("name")
    );
    check(&idemctl(&node, &resolve), 0, "1 aborted");
    assert_eq!(asked(&node), format!("{key},,{}\n", text("derived")));
}
