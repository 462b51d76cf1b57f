//! Callers without a valid login, beside a customer. The store allows 200 pending operations.

use std::time::UNIX_EPOCH;

use idem_harness::http::{Connection, Message};
use idem_harness::nodes::{Node, options};

use crate::backend::{Scripted, response, serve};
use crate::forgetting::uuidv7;
use crate::support::Gateway;

const PENDING_MAX: usize = 200;

fn limited_store() -> Node {
    let store = Node::primary(options().option("key-prefixes", format!("shop:={PENDING_MAX}")));
    assert_eq!(store.ask("HORIZON CLEAR"), "OK");
    store
}

/// A stranger's token selects the answer.
fn whoami(request: &Message) -> Vec<u8> {
    let ada = "x-principal: ada\r\n";
    match request.header("authorization").unwrap_or_default().as_str() {
        "Bearer ada" => response(200, ada, ""),
        "forbidden" => response(403, ada, &"x".repeat(100_000)),
        "redirected" => response(302, "location: /login\r\n", ""),
        "nameless" => response(200, "", ""),
        "echoed" => response(200, request.head().split_once("\r\n").unwrap().1, ""),
        "oversized" => response(431, "", ""),
        "failing" => response(500, ada, ""),
        "cut" => "HTTP/1.1 200 OK\r\nconnection: close\r\nx-principal: ada".to_owned(),
        "silent" => String::new(),
        _ => response(401, "", "log in"),
    }
    .into()
}

#[test]
fn with_an_auth_url_a_stranger_leaves_no_record() {
    let (backend, auth, store) = (Scripted::start(), serve(whoami), limited_store());
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    let answers = [
        ("", 401),
        ("false", 401),
        ("forbidden", 403),
        ("redirected", 503),
        ("nameless", 401),
        ("echoed", 401),
        ("oversized", 431),
        ("failing", 503),
        ("cut", 503),
    ];
    let modes = [
        "",
        "--created-at uuidv7 --keep-unresolved",
        "--created-at uuidv7 --repeatable",
    ];
    for (customers, mode) in (0..).zip(modes) {
        let flags = format!("--principal auth-url=http://{auth}/ --key-prefix shop: {mode}");
        let gateway = Gateway::start(&store, backend.address, &flags);
        let impatient = Gateway::start(
            &store,
            backend.address,
            &format!("{flags} --response-timeout-ms 50"),
        );
        let stranger = |token: &str, age_ms: u128| {
            Message::post("/", &uuidv7(now_ms - age_ms), "")
                .set("authorization", token)
                .set("x-principal", "ada")
        };
        let two_days_ms = 2 * 86_400_000;
        for (index, (token, status)) in (0..).zip(answers.iter().cycle().take(PENDING_MAX + answers.len())) {
            let reply = gateway.call(&stranger(token, two_days_ms + index));
            assert_eq!(reply.status(), *status, "{token}");
        }
        for (token, status) in answers {
            assert_eq!(gateway.call(&stranger(token, 0)).status(), status, "{token}");
        }
        impatient
            .call(&stranger("silent", two_days_ms))
            .assert_problem(503, "authorization check failed");
        assert_eq!(store.ask("DBSIZE"), format!(":{customers}"));
        backend.assert_idle();
        let payment = Message::post("/", &uuidv7(UNIX_EPOCH.elapsed().unwrap().as_millis()), "");
        let (_, paid) = backend.exchange(&gateway, &payment, &response(201, "", ""));
        assert_eq!(paid.status(), 201);
    }
}

/// 5,000 times `x`.
const GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\x02\x03\xed\xc1\x31\x01\0\0\0\xc2\xa0\xda\x8b\x6f\x0a\x3f\xa0\0\0\0\0\x80\xb7\x01\x26\xf0\xdb\0\x88\x13\0\0";

/// What a false token can provoke. The path selects the response.
fn provoked(request: &Message) -> Vec<u8> {
    let x = |count: usize| "x".repeat(count);
    let location = |status, count| response(status, &format!("location: /{}\r\n", x(count)), "moved");
    let unfinished = "HTTP/1.1 404 X\r\ntransfer-encoding: chunked\r\n";
    match request.start.split(' ').nth(1).unwrap() {
        "/small" => response(404, "", &x(4000)),
        "/body" => response(404, "set-cookie: a=1\r\n", &x(4097)),
        "/huge" => response(404, "", &x(300_000)),
        "/sum" => response(400, &format!("etag: {}\r\n", x(2100)), &x(2100)),
        "/location" => location(302, 9000),
        "/released" => location(307, 9000),
        "/chunks" => format!(
            "{unfinished}connection: close\r\n\r\n{}0\r\n\r\n",
            "a\r\n0123456789\r\n".repeat(500)
        ),
        "/undecodable" => response(404, "content-encoding: gzip\r\n", "plain"),
        "/events" => response(404, "content-type: text/event-stream\r\n", "data: 1"),
        "/trailers" => format!("{unfinished}connection: close\r\n\r\n0\r\na: 1\r\n\r\n"),
        "/broken" => format!("{unfinished}connection: close\r\n\r\n5\r\nha"),
        "/endless" => format!("{unfinished}\r\n1\r\na\r\n"),
        "/compressed" => {
            let head = format!(
                "HTTP/1.1 404 X\r\nconnection: close\r\ncontent-encoding: gzip\r\ncontent-length: {}\r\n\r\n",
                GZIP.len()
            );
            return [head.as_bytes(), GZIP].concat();
        }
        "/pay" => response(201, "", &x(40_000)),
        other => panic!("{other}"),
    }
    .into()
}

#[track_caller]
fn assert_shortened(replay: &Message, status: u16) {
    replay.assert_problem(status, "only its status is stored");
    assert!(replay.is_replay() && replay.header("location").is_none());
}

#[test]
fn with_a_credential_a_large_refusal_passes_unchanged_and_is_stored_short() {
    let (backend, store) = (serve(provoked), limited_store());
    let gateway = Gateway::start(&store, backend, "--key-prefix shop:");
    let request = |path: &str, key: usize| Message::post(path, &format!("{path}{key}"), "");
    for path in [
        "/body",
        "/huge",
        "/sum",
        "/location",
        "/chunks",
        "/undecodable",
        "/events",
        "/trailers",
    ] {
        let direct = Connection::open(backend)
            .unwrap()
            .call(&request(path, 0))
            .unwrap();
        let first = gateway.call(&request(path, 0));
        assert!(
            first.status() == direct.status() && first.body == direct.body,
            "{path}"
        );
        for (name, value) in direct.headers.iter().filter(|(name, _)| name != "connection") {
            assert_eq!(first.header(name).as_ref(), Some(value), "{path}");
        }
        assert_shortened(&gateway.call(&request(path, 0)), direct.status());
    }
    let mut client = gateway.connect();
    client.write(request("/compressed", 0).encode()).unwrap();
    assert_eq!(
        client.read_head().unwrap().header("content-encoding").unwrap(),
        "gzip"
    );
    assert_shortened(&gateway.call(&request("/compressed", 0)), 404);

    let records = store.ask("DBSIZE");
    assert_eq!(gateway.call(&request("/released", 0)).status(), 307);
    assert_eq!(store.ask("DBSIZE"), records);

    for key in 1..=PENDING_MAX {
        assert_eq!(gateway.call(&request("/location", key)).status(), 302);
        assert!(gateway.connect().call(&request("/broken", key)).is_err());
    }
    assert_shortened(&gateway.call(&request("/broken", 1)), 404);
    for (path, status, bytes) in [("/small", 404, 4000), ("/pay", 201, 40_000)] {
        for is_replay in [false, true] {
            let reply = gateway.call(&request(path, 0));
            assert_eq!(
                (reply.status(), reply.body.len(), reply.is_replay()),
                (status, bytes, is_replay)
            );
        }
    }
}

#[test]
fn with_a_credential_a_refusal_that_never_ends_completes_its_key() {
    let store = limited_store();
    let gateway = Gateway::start(
        &store,
        serve(provoked),
        "--response-timeout-ms 3000 --max-connections 2",
    );
    let (request, mut client) = (Message::post("/endless", "k", ""), gateway.connect());
    client.write(request.encode()).unwrap();
    assert_eq!(client.read_head().unwrap().status(), 404);
    assert_eq!(client.read_chunk().unwrap(), "a");
    assert_shortened(&gateway.call(&request), 404);

    // A client that has left must not keep its connection while the backend is silent.
    drop(client);
    for mut client in [gateway.connect(), gateway.connect()].into_iter().rev() {
        assert_shortened(&client.call(&request).unwrap(), 404);
    }
}
