//! The ids by which a provider knows an operation. The conformance suite tests them with each adapter.

use idem_harness::nodes::{Node, options};
use serde_json::Value;

use crate::support::{check, idemctl, install};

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
    abandon(&node, text("key"), text("fingerprint"), "enc-12345678-http-o");
    let resolve = "resolve ADDR --prefix payments: --ask ./ask --yes";
    check(&idemctl(&node, resolve), 2, "pass --derive");
    check(
        &idemctl(&node, &format!("{resolve} --derive 'a b'")),
        1,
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
    abandon(&node, text("key"), text("fingerprint"), "http-gateway-o");
    check(
        &idemctl(&node, "resolve ADDR --prefix idem: --ask ./ask --yes"),
        0,
        "1 aborted",
    );
    assert_eq!(asked(&node), format!("{},1,{}\n", text("key"), text("derived")));
}

/// The step of a handler has an ordinary result, although its key has the prefix of a request.
#[test]
fn a_step_has_the_derived_id_of_its_operation() {
    let node = Node::primary(options());
    let vector = vectors()["http_derived"][0].take();
    let text = |name: &str| vector[name].as_str().unwrap();
    let step = format!("{}#charge", text("key"));
    abandon(&node, &step, &"a".repeat(64), "o");
    let resolve = format!(
        "resolve ADDR --prefix idem: --ask ./ask --steps --yes --derive {}",
        text("name")
    );
    check(&idemctl(&node, &resolve), 2, "needs its operation");
    abandon(&node, text("key"), text("fingerprint"), "http-o");
    check(&idemctl(&node, &resolve), 0, "2 aborted");
    assert!(asked(&node).contains(&format!("{step},,{}\n", text("derived"))));
}

#[test]
fn a_clients_key_with_a_hash_sign_is_not_a_step() {
    let node = Node::primary(options());
    abandon(&node, "shop:pay:user:invoice#7", &"a".repeat(64), "http-o");
    check(&idemctl(&node, "pending ADDR"), 0, "abandoned request");
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix shop: --ask ./ask --derive bank --yes",
        ),
        0,
        "1 aborted",
    );
}
