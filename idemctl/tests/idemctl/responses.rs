//! `resolve` for HTTP requests, whose result is a response.

use std::fs;

use crate::resolve::server;
use crate::support::{abandon, abandon_request, check, idemctl, install, marked_owner};

/// A command that has failed leaves its output empty.
#[test]
fn an_empty_body_needs_a_flag_or_a_status_without_a_body() {
    let node = server();
    abandon_request(&node, "idem:http:v1:a");
    let owner = marked_owner("http-gateway-");
    fs::write(node.dir.path().join("empty"), "").unwrap();
    for (status, flag, is_accepted) in [(200, "", false), (200, "--raw", true), (204, "", true)] {
        install(&node.dir.path().join("ask"), &format!("echo done {status}"));
        for source in [
            format!("idem:http:v1:a --owner {owner} --http-status {status} --completed empty"),
            format!("idem:http:v1:a --owner {owner} --http-status {status} --completed - < empty"),
            "--prefix '' --unnamed --ask ./ask".to_owned(),
        ] {
            let output = idemctl(&node, &format!("resolve ADDR {source} {flag} --dry-run"));
            assert_eq!(output.code == Some(0), is_accepted, "{source}: {output:?}");
        }
    }
}

#[test]
fn an_http_key_gets_only_a_response_that_the_layer_can_replay() {
    let node = server();
    abandon_request(&node, "idem:http:v1:a");
    let owner = marked_owner("http-gateway-");
    let id = abandon_request(&node, "idem:http:v1:b");
    abandon(&node, ["plain"]);
    for (arguments, text) in [
        ("idem:http:v1:a --owner OWNER", "--http-status"),
        ("idem:http:v1:a --owner OWNER --http-status 101", "200 to 599"),
        ("idem:http:v1:a --owner OWNER --http-status 204", "no body"),
        (
            "plain --owner dead --http-status 200",
            "only the operation of an HTTP adapter",
        ),
    ] {
        check(
            &idemctl(
                &node,
                &format!("resolve ADDR --completed result {arguments}").replace("OWNER", &owner),
            ),
            1,
            text,
        );
    }
    let arguments = "idem:http:v1:a --completed /dev/null --http-status 200";
    check(
        &idemctl(&node, &format!("resolve ADDR {arguments} --owner {owner}")),
        1,
        "input is empty",
    );
    let arguments = "idem:http:v1:a --completed result --http-status 201 --content-type application/json";
    check(
        &idemctl(&node, &format!("resolve ADDR {arguments} --owner {owner}")),
        0,
        "completed",
    );
    install(
        &node.dir.path().join("ask"),
        "echo done 402 text/plain\\; charset=utf-8; printf %s $IDEM_OPERATION",
    );
    check(
        &idemctl(
            &node,
            "resolve ADDR --prefix idem:http: --unnamed --ask ./ask --yes",
        ),
        0,
        "1 completed",
    );

    let shown = idemctl(&node, "inspect ADDR idem:http:v1:a").stdout;
    assert!(
        [
            "201",
            "content-type: application/json",
            "body         \"receipt\""
        ]
        .iter()
        .all(|part| shown.contains(part)),
        "{shown}"
    );
    let reply = node.client().ask("IDEM idem:http:v1:b BEGIN f o 1");
    let response = idem_http_format::envelope::decode_response(
        reply.as_items().unwrap()[1].as_bytes().unwrap().to_vec(),
    )
    .unwrap();
    assert_eq!(
        (response.status().as_u16(), &response.body()[..]),
        (402, id.as_bytes())
    );
    assert_eq!(response.headers()["content-type"], "text/plain; charset=utf-8");
}
