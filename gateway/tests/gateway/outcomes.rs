//! What each failure of the backend means for the key, and how `--resolve-url` resolves it.

use idem_harness::nodes::reserve_port;
use idem_harness::process::{binaries, program};
use idem_harness::wait::wait_until;
use serde_json::{Value, json};

use crate::backend::{Scripted, response};
use crate::support::{Gateway, SHORT_HOLD_MS, SHORT_TIMEOUT_MS, store};
use idem_harness::http::Message;

#[test]
fn a_refused_connection_frees_the_key() {
    let ((port, address), store) = (reserve_port(), store());
    let (gateway, request) = (
        Gateway::start(&store, address, ""),
        Message::post("/", "k", "pay"),
    );
    for request in [&request, &request, &request.clone().method("GET")] {
        gateway.call(request).assert_problem(502, "was not sent");
    }
    port.listen(8).unwrap();
    let (_, first) = Scripted::on(port.into()).exchange(&gateway, &request, &response(201, "", "paid"));
    assert_eq!(
        (first.body.as_str(), gateway.call(&request).is_replay()),
        ("paid", true)
    );
}

#[test]
fn a_connect_that_hangs_frees_the_key() {
    // The server never answers the TLS handshake.
    let (backend, store, site) = (Scripted::start(), store(), idem_harness::site::Site::create());
    // The short timeout would also apply to an auth-url.
    let gateway = Gateway::with_flags(&format!(
        "--store redis://{} --upstream https://{} --connect-timeout-ms 200 --upstream-ca-cert-file {} \
         --principal header=X-User --trusted-proxies 127.0.0.1",
        store.address,
        backend.address,
        site.identity.ca.display()
    ));
    for _ in 0..2 {
        gateway
            .call(&Message::post("/", "k", "").set("x-user", "ada"))
            .assert_problem(502, "was not sent");
    }
}

#[test]
fn a_failure_after_the_request_was_sent_leaves_the_key_pending() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let chunked = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n";
    for (key, (bytes, status, words)) in [
        ("", 502, "outcome unknown"),
        ("HTTP/1.1 20", 502, "outcome unknown"),
        ("nonsense\r\n\r\n", 502, "outcome unknown"),
        (
            "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf",
            502,
            "outcome unknown",
        ),
        (
            "HTTP/1.1 200 OK\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nab",
            502,
            "outcome unknown",
        ),
        (&format!("{chunked}\r\n4\r\nhalf\r\n"), 502, "outcome unknown"),
        (
            &format!("HTTP/1.1 200 OK\r\nx: {}", "x".repeat(1 << 20)),
            502,
            "outcome unknown",
        ),
        (
            &format!("{chunked}\r\n0\r\ngrpc-status: 0\r\n\r\n"),
            500,
            "trailers",
        ),
        (
            &response(200, "content-type: text/event-stream\r\n", ""),
            500,
            "event-stream",
        ),
        (
            &response(200, "content-encoding: gzip\r\n", "x"),
            500,
            "Content-Encoding",
        ),
        (
            "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n",
            500,
            "switched protocols",
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let request = Message::post("/", &key.to_string(), "pay");
        backend
            .exchange(&gateway, &request, bytes)
            .1
            .assert_problem(status, words);
        gateway.call(&request).assert_problem(409, "in-progress");
        backend.assert_idle();
    }
}

#[test]
fn a_redirect_or_a_refusal_that_is_too_large_keeps_only_its_status() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let location = format!("location: /{}\r\n", "x".repeat(9000));
    for (status, headers, bytes) in [(302, location.as_str(), 0), (404, "", 65_537)] {
        let request = Message::post("/", &status.to_string(), "");
        let (_, first) = backend.exchange(&gateway, &request, &response(status, headers, &"x".repeat(bytes)));
        first.assert_problem(status, "only its status is stored");
        let replay = gateway.call(&request);
        replay.assert_problem(status, "only its status is stored");
        assert!(replay.is_replay() && replay.header("location").is_none());
    }
    let (request, largest) = (Message::post("/", "fits", ""), "x".repeat(65_536));
    backend.exchange(&gateway, &request, &response(404, "", &largest));
    let replay = gateway.call(&request);
    assert!(replay.status() == 404 && replay.is_replay() && replay.body == largest);
}

/// The gateway stores no 5xx, so the limit on stored responses does not apply to it.
#[test]
fn every_server_error_reaches_the_client_and_stays_pending() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let (short, long) = ("failed".to_owned(), "x".repeat(65_537));
    for (status, body) in [(500, &short), (501, &short), (507, &long), (599, &short)] {
        let request = Message::post("/", &status.to_string(), "");
        let (_, first) = backend.exchange(&gateway, &request, &response(status, "", body));
        assert_eq!((first.status(), &first.body), (status, body));
        gateway.call(&request).assert_problem(409, "in-progress");
    }
    backend.assert_idle();
    let metrics = gateway.page("/metrics").body;
    assert!(metrics.contains("{reason=\"upstream_failed\"} 4\n"), "{metrics}");
}

/// The backend has charged, and its framework has turned an unhandled error into a 500.
#[test]
fn the_operator_and_the_resolver_learn_of_a_500() {
    let (backend, resolver, store) = (Scripted::start(), Scripted::start(), store());
    let (gateway, request) = (
        Gateway::start(&store, backend.address, &format!("--hold-ms {SHORT_HOLD_MS}")),
        Message::post("/", "k", "pay"),
    );
    let (charge, first) = backend.exchange(&gateway, &request, &response(500, "", "unhandled"));
    assert_eq!((first.status(), first.body.as_str()), (500, "unhandled"));

    let key = store.ask("KEYS *").replace(['[', ']'], "");
    let mut idemctl = std::process::Command::new(binaries::idemctl());
    let pending = program::run(idemctl.args(["pending", &store.address.to_string()]), b"").stdout;
    let row = pending.lines().find(|row| row.contains(&key));
    assert!(row.is_some_and(|row| row.contains(" 7d ")), "{pending}");

    // This gateway has no resolver, so the retries that wait for the end of the hold ask nothing.
    gateway
        .call_until_confirmed(&request)
        .assert_problem(409, "problem:abandoned");
    let flags = format!("--resolve-url http://{}/", resolver.address);
    let resolving = Gateway::start(&store, backend.address, &flags);
    let answer = r#"{"outcome": "completed", "status": 201, "body": "paid"}"#;
    let (question, resolved) = resolver.exchange(&resolving, &request, &response(200, "", answer));
    let question: Value = serde_json::from_str(&question.body).unwrap();
    assert_eq!(
        question["operation"],
        charge.header("idempotency-operation").unwrap()
    );
    assert_eq!((resolved.status(), resolved.body.as_str()), (201, "paid"));
    backend.assert_idle();
}

/// Unlike the backend's own 5xx, this one is an answer about a known outcome.
#[test]
fn a_resolver_can_store_a_server_error() {
    let (backend, resolver, store) = (Scripted::start(), Scripted::start(), store());
    let (gateway, request) = (
        Gateway::start(&store, backend.address, &format!("--hold-ms {SHORT_HOLD_MS}")),
        Message::post("/", "k", "pay"),
    );
    backend.exchange(&gateway, &request, &response(500, "", ""));
    gateway.call_until_confirmed(&request);
    let flags = format!("--resolve-url http://{}/", resolver.address);
    let resolving = Gateway::start(&store, backend.address, &flags);
    let answer = r#"{"outcome": "completed", "status": 500, "body": "refunded"}"#;
    resolver.exchange(&resolving, &request, &response(200, "", answer));
    let replay = gateway.call(&request);
    assert_eq!((replay.status(), replay.is_replay()), (500, true));
}

#[test]
fn a_silent_backend_gives_504() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!("--response-timeout-ms {SHORT_TIMEOUT_MS}"),
    );
    let half = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf";
    let calls = [
        ("POST", "head", ""),
        ("POST", "body", half),
        ("GET", "uncovered", ""),
    ]
    .map(|(method, key, bytes)| {
        let mut client = gateway.connect();
        client
            .write(Message::post("/", key, "").method(method).encode())
            .unwrap();
        let mut server = backend.accept();
        server.read().and_then(|_| server.write(bytes)).unwrap();
        (client, server)
    });
    for (mut client, mut server) in calls {
        client.read().unwrap().assert_problem(504, "outcome unknown");
        server.read_until_closed();
    }
    gateway
        .call(&Message::post("/", "head", ""))
        .assert_problem(409, "in-progress");
}

/// Many HTTP clients resend a request if a reused connection closes without a response.
#[test]
fn a_reused_connection_that_closes_causes_no_second_request() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--upstream-idle-ms 600000 --threads 1");
    let mut client = gateway.connect();
    client.write(Message::post("/", "first", "").encode()).unwrap();
    let mut server = backend.accept();
    server
        .read()
        .and_then(|_| server.write("HTTP/1.1 204 X\r\n\r\n"))
        .unwrap();
    assert_eq!(client.read().unwrap().status(), 204);
    client
        .write(Message::post("/", "second", "").method("DELETE").encode())
        .unwrap();
    server.read().unwrap();
    drop(server);
    client.read().unwrap().assert_problem(502, "outcome unknown");
    backend.assert_idle();
}

#[test]
fn an_idle_connection_to_the_backend_closes() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let mut client = gateway.connect();
    client.write(Message::post("/", "k", "").encode()).unwrap();
    let mut server = backend.accept();
    server
        .read()
        .and_then(|_| server.write("HTTP/1.1 204 X\r\n\r\n"))
        .unwrap();
    assert_eq!(server.read_until_closed(), b"");
}

#[test]
fn release_status_replaces_the_default_list() {
    let (backend, store) = (Scripted::start(), store());
    let (gateway, request) = (
        Gateway::start(&store, backend.address, "--release-status 502,503,504,400"),
        Message::post("/", "k", ""),
    );
    for status in [502, 503, 504, 400, 429] {
        assert_eq!(
            backend
                .exchange(&gateway, &request, &response(status, "", ""))
                .1
                .status(),
            status
        );
    }
    assert!(gateway.call(&request).is_replay());
}

#[test]
fn the_resolve_url_decides_about_an_abandoned_operation() {
    let (backend, resolver, store) = (Scripted::start(), Scripted::start(), store());
    let first = Gateway::start(&store, backend.address, &format!("--hold-ms {SHORT_HOLD_MS}"));
    let flags = format!("--resolve-url http://{}/resolve?v=1", resolver.address);
    let gateway = Gateway::start(&store, backend.address, &flags);
    let [done, lost] = ["done", "lost"].map(|key| Message::post("/pay?a=1", key, "").method("PUT"));
    let operations = [&done, &lost].map(|request| {
        backend
            .exchange(&first, request, "")
            .0
            .header("idempotency-operation")
            .unwrap()
    });
    wait_until("both are abandoned", || {
        first.call(&lost).body.contains("problem:abandoned")
    });

    let completed = |status: Value, headers: Value| {
        json!({"outcome": "completed", "status": status, "headers": headers, "body": "paid"}).to_string()
    };
    for unknown in [
        String::new(),
        response(500, "", r#"{"outcome": "not_run"}"#),
        response(200, "", "not_run"),
        response(200, "", r#"{"outcome": "unknown"}"#),
        response(200, "", r#"{"outcome": "completed"}"#),
        response(200, "", &completed(json!(101), json!({}))),
        response(200, "", &completed(json!(201), json!({"a b": "c"}))),
        response(200, "", &(" ".repeat(1 << 20) + r#"{"outcome": "not_run"}"#)),
    ] {
        resolver
            .exchange(&gateway, &done, &unknown)
            .1
            .assert_problem(409, "problem:abandoned");
    }
    let answer = completed(json!(201), json!({"Location": "/pay/1", "Set-Cookie": "a=1"}));
    let (question, resolved) = resolver.exchange(&gateway, &done, &response(200, "", &answer));
    assert_eq!(
        serde_json::from_str::<Value>(&question.body).unwrap(),
        json!({"operation": operations[0], "key": "done", "principal": "ada", "method": "PUT", "uri": "/pay?a=1", "forgotten": false,
               "name": "shop PUT", "note": "", "trace_id": ""})
    );
    assert_eq!(question.start, "POST /resolve?v=1 HTTP/1.1");
    assert_eq!(question.header("x-scope").unwrap(), "shop.example");
    for replay in [resolved, first.call(&done)] {
        assert_eq!(
            (replay.status(), replay.body.as_str(), replay.header("set-cookie")),
            (201, "paid", None)
        );
        assert_eq!(replay.header("location").unwrap(), "/pay/1");
    }
    backend.assert_idle();

    let mut client = gateway.connect();
    client.write(lost.encode()).unwrap();
    resolver.answer(&response(200, "", r#"{"outcome": "not_run"}"#));
    let again = backend.answer(&response(201, "", "paid now"));
    assert_eq!(again.header("idempotency-operation").unwrap(), operations[1]);
    assert_eq!(client.read().unwrap().body, "paid now");
}

#[test]
fn an_operator_resolves_an_operation_with_idemctl() {
    let (backend, store) = (Scripted::start(), store());
    let (gateway, request) = (
        Gateway::start(&store, backend.address, ""),
        Message::post("/", "k", ""),
    );
    let operation = backend
        .exchange(&gateway, &request, "")
        .0
        .header("idempotency-operation")
        .unwrap();
    let (key, address) = (
        store.ask("KEYS *").replace(['[', ']'], ""),
        store.address.to_string(),
    );
    let idemctl = |name: &str, flags: &str| {
        let mut command = std::process::Command::new(binaries::idemctl());
        program::run(
            command.args([name, &address, &key]).args(flags.split(' ')),
            b"paid",
        )
        .stdout
    };
    let record: serde_json::Value = serde_json::from_str(&idemctl("inspect", "--json")).unwrap();
    assert_eq!(record["gateway_id"], *operation);
    let owner = record["owner"].as_str().unwrap();
    let resolved = idemctl(
        "resolve",
        &format!("--owner {owner} --force --completed - --http-status 201 --content-type text/plain"),
    );
    assert!(resolved.starts_with("completed"), "{resolved}");
    let replay = gateway.call(&request);
    assert_eq!(
        (
            replay.status(),
            replay.header("content-type").unwrap(),
            replay.body
        ),
        (201, "text/plain".into(), "paid".into())
    );
}
