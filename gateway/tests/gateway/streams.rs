//! Uncovered requests pass through as streams.

use std::io::{self, Read};

use crate::backend::{Scripted, response};
use crate::support::{Gateway, store};
use idem_harness::http::{Connection, Message};

const GIB: u64 = 1 << 30;

/// Sends `bytes` from one connection to the other, and asserts that the gateway's memory stays flat.
fn transfer(gateway: &Gateway, bytes: u64, from: &mut Connection, to: &mut Connection) {
    let (before, block) = (gateway.peak_bytes(), vec![7; 1 << 20]);
    std::thread::scope(|scope| {
        scope.spawn(|| (0..bytes >> 20).for_each(|_| from.write(&block).unwrap()));
        assert_eq!(
            io::copy(&mut to.0.by_ref().take(bytes), &mut io::sink()).unwrap(),
            bytes
        );
    });
    assert!(
        gateway.peak_bytes() < before + (32 << 20),
        "{before} {}",
        gateway.peak_bytes()
    );
}

#[test]
#[ignore = "slow"]
fn an_upload_of_one_gib_and_a_download_take_flat_memory() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--require-key no");
    let (mut client, head) = (
        gateway.connect(),
        Message::post("/", "", "").without("idempotency-key").head(),
    );
    client
        .write(format!(
            "{head}expect: 100-continue\r\ncontent-length: {GIB}\r\n\r\n"
        ))
        .unwrap();
    assert_eq!(client.read_head().unwrap().status(), 100);
    let mut server = backend.accept();
    assert_eq!(
        server.read_head().unwrap().header("content-length"),
        Some(GIB.to_string())
    );
    transfer(&gateway, GIB, &mut client, &mut server);
    server
        .write(format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", GIB / 8))
        .unwrap();
    assert_eq!(client.read_head().unwrap().status(), 200);
    transfer(&gateway, GIB / 8, &mut server, &mut client);
}

#[test]
fn each_event_arrives_before_the_next_one_is_sent() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let mut client = gateway.connect();
    client
        .write(Message::post("/events", "k", "").method("GET").encode())
        .unwrap();
    let mut server = backend.accept();
    server.read().unwrap();
    server
        .write("HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ntransfer-encoding: chunked\r\n\r\n")
        .unwrap();
    assert_eq!(client.read_head().unwrap().status(), 200);
    for number in 0..100 {
        let event = format!("data: {number}\n\n");
        server.write(format!("{:x}\r\n{event}\r\n", event.len())).unwrap();
        assert_eq!(client.read_chunk().unwrap(), event);
    }
    let (before, event) = (gateway.peak_bytes(), format!("data: {}\n\n", "x".repeat(4088)));
    std::thread::scope(|scope| {
        scope.spawn(|| (0..1 << 14).for_each(|_| server.write(format!("1000\r\n{event}\r\n")).unwrap()));
        let mut bytes = 0;
        while bytes < 64 << 20 {
            bytes += client.read_chunk().unwrap().len();
        }
    });
    assert!(gateway.peak_bytes() < before + (32 << 20));
    drop(client);
    server.read_until_closed();
}

/// The body has no length, and an HTTP client could drop such a body of a GET.
#[test]
fn a_chunked_body_passes_with_any_method() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--require-key no");
    for method in ["GET", "POST"] {
        let (mut client, head) = (
            gateway.connect(),
            Message::post("/", "", "")
                .without("idempotency-key")
                .method(method)
                .head(),
        );
        client
            .write(head + "transfer-encoding: chunked\r\n\r\n5\r\nquery\r\n0\r\n\r\n")
            .unwrap();
        assert_eq!(backend.answer(&response(204, "", "")).body, "query", "{method}");
    }
}

#[test]
fn a_chunked_response_is_not_cut_to_its_content_length() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let both =
        "HTTP/1.1 200 OK\r\ncontent-length: 2\r\ntransfer-encoding: chunked\r\n\r\n5\r\nwhole\r\n0\r\n\r\n";
    assert_eq!(
        backend
            .exchange(&gateway, &Message::post("/", "k", "").method("GET"), both)
            .1
            .body,
        "whole"
    );
}

const SWITCHED: &str =
    "HTTP/1.1 101 X\r\nconnection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: a\r\n\r\n";

fn upgrade(protocol: &str) -> Message {
    Message::post("/", "k", "")
        .method("GET")
        .set("connection", "keep-alive, Upgrade")
        .set("upgrade", protocol)
}

#[test]
fn a_websocket_carries_bytes_both_ways() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "");
    let mut client = gateway.connect();
    client
        .write(upgrade("WebSocket").set("sec-websocket-key", "k").encode())
        .unwrap();
    let mut server = backend.accept();
    let seen = server.read().unwrap();
    assert_eq!(
        ["connection", "upgrade", "sec-websocket-key"].map(|name| seen.header(name).unwrap()),
        ["upgrade", "websocket", "k"]
    );
    server.write(format!("{SWITCHED}hello")).unwrap();
    let switched = client.read_head().unwrap();
    assert_eq!(
        ["connection", "upgrade", "sec-websocket-accept"].map(|name| switched.header(name).unwrap()),
        ["upgrade", "websocket", "a"]
    );
    assert_eq!(
        (switched.status(), client.read_text(5).unwrap()),
        (101, "hello".into())
    );
    transfer(&gateway, GIB / 16, &mut client, &mut server);
    transfer(&gateway, GIB / 16, &mut server, &mut client);
    drop(server);
    client.read_until_closed();
}

/// Through a tunnel, a client could send requests that the layer never sees.
#[test]
fn no_other_upgrade_opens_a_tunnel() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--require-key no");
    for request in [
        upgrade("h2c"),
        upgrade("websocket, h2c"),
        upgrade("websocket").method("POST").without("idempotency-key"),
    ] {
        let (seen, reply) = backend.exchange(&gateway, &request, SWITCHED);
        assert_eq!((seen.header("upgrade"), reply.status()), (None, 502));
    }
    let mut client = gateway.connect();
    client.write(upgrade("websocket").encode()).unwrap();
    backend.answer(&response(426, "", ""));
    assert_eq!(client.read().unwrap().status(), 426);
    client
        .call(&Message::post("/", "", ""))
        .unwrap()
        .assert_problem(400, "missing-or-invalid");
}
