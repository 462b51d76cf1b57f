//! Ambiguous requests, slow clients and endless responses.

use std::time::Duration;

use crate::backend::{Scripted, response};
use crate::support::{Gateway, SHORT_TIMEOUT_MS, store};
use idem_harness::http::Message;

#[test]
fn an_ambiguous_request_gets_a_status_and_reaches_no_backend() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--require-key no");
    for head in [
        Message::post("/", "k", ""),
        Message::post("/", "k", "").without("idempotency-key"),
    ] {
        let with = |lines: &str| format!("{}{lines}\r\n\r\n0\r\n\r\n", head.head());
        for (bytes, status) in [
            (with("content-length: 5\r\ncontent-length: 0"), 400),
            (with("content-length: 5, 0"), 400),
            (with("content-length: +5"), 400),
            (with("content-length : 5"), 400),
            (with("transfer-encoding: identity"), 400),
            (with("transfer-encoding: gzip, chunked"), 400),
            (
                with("transfer-encoding: chunked\r\ntransfer-encoding: chunked"),
                400,
            ),
            (with("transfer-encoding:\r\n chunked"), 400),
            (
                with("transfer-encoding: chunked").replace("HTTP/1.1", "HTTP/1.0"),
                400,
            ),
            (with("host: other.example"), 400),
            (head.clone().without("host").encode(), 400),
            (head.clone().set("host", "ada@shop.example").encode(), 400),
            (head.clone().set("host", "shop.example/a").encode(), 400),
            (head.encode().replacen(" / ", " http://other.example/ ", 1), 400),
            (head.encode().replacen("POST / ", "CONNECT shop.example ", 1), 400),
            (with(&format!("x: {}", "x".repeat(200_000))), 431),
        ] {
            let mut client = gateway.connect();
            // The gateway may close before the end.
            let _ = client.write(&bytes);
            assert_eq!(client.read().unwrap().status(), status, "{bytes:.300}");
        }
    }
    backend.assert_idle();
}

/// A proxy in front may have read `Content-Length`, and may think that the second request is a part of the body.
#[test]
fn a_request_behind_two_lengths_is_never_read() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let body = format!(
        "3\r\npay\r\n0\r\n\r\n{}",
        Message::post("/smuggled", "other", "").encode()
    );
    let (length, chunked) = (
        format!("content-length: {}\r\n", body.len()),
        "transfer-encoding: chunked\r\n",
    );
    for (method, lines) in [
        ("POST", format!("{length}{chunked}")),
        ("REPORT", format!("{chunked}{length}")),
    ] {
        let mut client = gateway.connect();
        client
            .write(format!(
                "{}{lines}\r\n{body}",
                Message::post("/", "k", "").method(method).head()
            ))
            .unwrap();
        let seen = backend.answer(&response(204, "", ""));
        assert_eq!(seen.body, "pay");
        assert_ne!(
            seen.header("content-length").is_some(),
            seen.header("transfer-encoding").is_some()
        );
        assert_eq!(
            (client.read().unwrap().status(), client.read_until_closed()),
            (204, Vec::new())
        );
        backend.assert_idle();
    }
}

#[test]
fn the_backend_sees_only_end_to_end_headers_and_the_gateways_operation() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let removed = [
        "idempotency-operation",
        "idempotency_operation",
        "x-hop",
        "keep-alive",
        "te",
        "proxy-authorization",
        "upgrade",
    ];
    let request = removed
        .iter()
        .fold(Message::post("/a//b/../%2e?c", "k", ""), |request, name| {
            request.set(name, "forged")
        });
    let request = request
        .set("connection", "X-Hop, upgrade, host")
        .set("accept-encoding", "gzip")
        .append("x-twice", "a")
        .append("x-twice", "b");
    for (method, is_covered) in [("POST", true), ("GET", false)] {
        let answer = response(
            200,
            "connection: x-private\r\nx-private: 1\r\nkeep-alive: timeout=5\r\n",
            "",
        );
        let (seen, reply) = backend.exchange(&gateway, &request.clone().method(method), &answer);
        assert_eq!(seen.start, format!("{method} /a//b/../%2e?c HTTP/1.1"));
        assert!(
            !seen.head().contains("forged") && seen.header("connection").is_none(),
            "{seen:?}"
        );
        assert_eq!(
            (seen.header("host").unwrap(), seen.header("x-twice").unwrap()),
            ("shop.example".into(), "a|b".into())
        );
        // Backends store the value, so it must never change.
        assert_eq!(
            seen.header("idempotency-operation").as_deref(),
            is_covered.then_some("22c4704c-ee80-8c1c-9ec1-062b02532370")
        );
        assert_eq!(
            seen.header("accept-encoding").unwrap(),
            if is_covered { "identity" } else { "gzip" }
        );
        assert_eq!(
            ["connection", "x-private", "keep-alive"].map(|name| reply.header(name)),
            [None, None, None]
        );
    }
    gateway
        .call(&request.set("connection", "idempotency-key"))
        .assert_problem(400, "missing-or-invalid");
}

#[test]
fn only_a_plain_spelling_of_a_skipped_path_avoids_the_layer() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--skip /hooks/* --skip /upload");
    let keyless = |target| Message::post(target, "k", "").without("idempotency-key");
    for skipped in [
        keyless("/hooks/a?b=/../"),
        keyless("/upload"),
        Message::post("/upload", "k", ""),
        Message::post("/upload", "k", ""),
    ] {
        assert_eq!(
            backend
                .exchange(&gateway, &skipped, &response(204, "", ""))
                .1
                .status(),
            204
        );
    }
    for target in [
        "/pay",
        "/pay?/hooks/",
        "/hooks/../pay",
        "/hooks/%2e%2e/pay",
        "/hooks/..;/pay",
        "/hooks//a",
        "/hooks/a%2Fb",
    ] {
        gateway
            .call(&keyless(target))
            .assert_problem(400, "missing-or-invalid");
    }
}

#[test]
fn slow_clients_lose_their_connections_and_begin_nothing() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!(
            "--require-key no --client-timeout-ms {SHORT_TIMEOUT_MS} --response-timeout-ms {SHORT_TIMEOUT_MS}"
        ),
    );
    let open = |bytes: &str| {
        let mut client = gateway.connect();
        client.write(bytes).unwrap();
        client
    };
    let stalled = |request: Message| open(&format!("{}content-length: 9\r\n\r\nhalf", request.head()));
    let bodies = [
        stalled(Message::post("/", "k", "")),
        stalled(Message::post("/", "k", "").without("idempotency-key")),
    ];
    let silent = [
        "",
        "P",
        "POST / HTTP/1.1\r\nhost: a",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ]
    .map(open);
    let mut dripping = open(&format!(
        "{}content-length: 60000\r\n\r\n",
        Message::post("/", "k", "").head()
    ));
    let is_cut_off = (0..3000).any(|_| {
        std::thread::sleep(Duration::from_millis(20));
        dripping.write("x").is_err()
    });
    assert!(is_cut_off);
    for mut client in bodies {
        client
            .read()
            .unwrap()
            .assert_problem(408, "did not arrive in time");
    }
    for mut client in silent.into_iter().chain([dripping]) {
        client.read_until_closed();
    }
    assert_eq!(store.ask("DBSIZE"), ":0");
}

#[test]
fn connections_beyond_the_limit_wait() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--max-connections 1");
    let (mut first, mut second) = (gateway.connect(), gateway.connect());
    second
        .write(Message::post("/second", "k", "").method("GET").encode())
        .unwrap();
    for _ in 0..20 {
        assert_eq!(first.call(&Message::post("/", "", "")).unwrap().status(), 400);
    }
    backend.assert_idle();
    drop(first);
    assert!(backend.answer("").start.contains("/second"));
}

#[test]
fn endless_bodies_take_bounded_memory() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!("--client-timeout-ms {SHORT_TIMEOUT_MS}"),
    );
    let chunk = format!("10000\r\n{}\r\n", "x".repeat(1 << 16));
    let before = gateway.peak_bytes();
    // The client of the GET never reads.
    for method in ["POST", "GET"] {
        let mut client = gateway.connect();
        client
            .write(Message::post("/", "k", "").method(method).encode())
            .unwrap();
        let mut server = backend.accept();
        server
            .read()
            .and_then(|_| server.write("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"))
            .unwrap();
        while server.write(&chunk).is_ok() {}
        if method == "POST" {
            client.read().unwrap().assert_problem(500, "over the limit");
        }
    }
    let (mut client, head) = (
        gateway.connect(),
        Message::post("/", "other", "").head() + "transfer-encoding: chunked\r\n\r\n",
    );
    client.write(format!("{head}{chunk}{chunk}0\r\n\r\n")).unwrap();
    client.read().unwrap().assert_problem(413, "over the limit");
    let mut client = gateway.connect();
    client.write(head).unwrap();
    while client.write(&chunk).is_ok() {}
    assert!(
        gateway.peak_bytes() < before + (32 << 20),
        "{before} {}",
        gateway.peak_bytes()
    );
}
