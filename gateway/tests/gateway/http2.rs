//! Hostile HTTP/2 clients. The tests block, so a worker thread drives their connections.

use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::client::SendRequest;
use http::Request;
use idem_harness::wait::{TIMEOUT, wait_until};
use tokio::task::{JoinHandle, JoinSet};

use crate::backend::{Scripted, response};
use crate::support::{Gateway, SHORT_TIMEOUT_MS, store};
use idem_harness::http::Message;

/// The task ends when the connection closes. `window` is that of each response.
pub(crate) async fn connect(
    gateway: &Gateway,
    window: u32,
) -> (SendRequest<Bytes>, JoinHandle<Result<(), h2::Error>>) {
    let socket = tokio::net::TcpStream::connect(gateway.address).await.unwrap();
    let (client, connection) = h2::client::Builder::new()
        .initial_window_size(window)
        .handshake(socket)
        .await
        .unwrap();
    (client.ready().await.unwrap(), tokio::spawn(connection))
}

/// Passes through a gateway with `--require-key no`.
pub(crate) fn uncovered() -> Request<()> {
    Request::post("http://shop.example/").body(()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn half_read_bodies_are_limited_and_block_no_other_connection() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--max-connections 2 --max-in-flight 3");
    let (mut client, _) = connect(&gateway, 65_535).await;
    let (mut responses, mut bodies) = (JoinSet::new(), Vec::new());
    for key in 0..10 {
        let request = Request::post("http://shop.example/")
            .header("authorization", "a")
            .header("idempotency-key", key);
        client = client.ready().await.unwrap();
        let (response, body) = client.send_request(request.body(()).unwrap(), false).unwrap();
        responses.spawn(response);
        bodies.push(body);
    }
    for _ in 0..6 {
        assert_eq!(
            responses.join_next().await.unwrap().unwrap().unwrap().status(),
            503
        );
    }
    let (_, other) = backend.exchange(&gateway, &Message::post("/", "k", ""), &response(201, "", ""));
    assert_eq!(other.status(), 201);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_finished_upload_ends_at_the_backend() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--require-key no");
    for round in 0..30 {
        let (mut client, _) = connect(&gateway, 65_535).await;
        let (_response, mut body) = client.send_request(uncovered(), false).unwrap();
        body.send_data("amount=10".into(), false).unwrap();
        let mut server = backend.accept();
        server.read_head().and_then(|_| server.read_chunk()).unwrap();
        match round {
            0 => body.send_data(Bytes::new(), true).unwrap(),
            1 => body.send_trailers(http::HeaderMap::new()).unwrap(),
            _ => body.send_reset(h2::Reason::NO_ERROR),
        }
        assert_eq!(server.read_chunk().is_ok(), round < 2);
    }
}

/// The client answers pings, and the kernel has nothing to retransmit.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_client_that_opens_no_window_loses_its_connection() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!("--require-key no --client-timeout-ms {SHORT_TIMEOUT_MS}"),
    );
    let endless = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n";
    let mut open = Vec::new();
    for (window, bytes) in [
        (0, endless),
        (0, &response(200, "", "small")),
        (1, &response(200, "", "small")),
        (65_535, endless),
    ] {
        let (mut client, connection) = connect(&gateway, window).await;
        let stream = client.send_request(uncovered(), true).unwrap();
        let mut server = backend.accept();
        server.read().and_then(|_| server.write(bytes)).unwrap();
        open.push((connection, client, stream, server));
    }
    // This client only waits for a silent backend.
    let (_, _client, (response, _), mut server) = open.pop().unwrap();
    for (connection, ..) in &mut open {
        drop(tokio::time::timeout(TIMEOUT, connection).await.unwrap());
    }
    server.write("1\r\nb\r\n").unwrap();
    let mut body = response.await.unwrap().into_body();
    for expected in ["a", "b"] {
        assert_eq!(body.data().await.unwrap().unwrap(), expected);
    }
}

/// A load balancer sends the requests of many users over one connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stalled_response_does_not_end_the_other_requests_of_its_connection() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!("--require-key no --client-timeout-ms {SHORT_TIMEOUT_MS}"),
    );
    let (mut client, connection) = connect(&gateway, 0).await;
    let mut send = || {
        let (stream, mut server) = (client.send_request(uncovered(), true).unwrap(), backend.accept());
        server.read().unwrap();
        (stream, server)
    };
    let (((running, _), mut slow), (_stalled, mut endless)) = (send(), send());
    endless
        .write("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n")
        .unwrap();
    wait_until("the gateway sends GOAWAY", || {
        matches!(
            client.poll_ready(&mut Context::from_waker(Waker::noop())),
            Poll::Ready(Err(_))
        )
    });
    slow.write(response(201, "", "")).unwrap();
    assert_eq!(running.await.unwrap().status(), 201);
    drop(tokio::time::timeout(TIMEOUT, connection).await.unwrap());
}
