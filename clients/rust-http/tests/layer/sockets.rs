//! HTTP/1.1 over real sockets: framing, chunked bodies and disconnects.

use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::routing::post as on_post;
use bytes::Bytes;
use http::{Request, StatusCode, Version};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use idem_http::Builder;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{
    Gate, Runs, TestResponse, TestStore, builder, collect, numbered, numbered_service, post, send,
    with_timeout,
};

/// Serves `/` (numbered responses), `/held` (the same behind a gate) and `/empty`.
async fn serve(builder: Builder<TestStore>, runs: &Runs, gate: &std::sync::Arc<Gate>) -> SocketAddr {
    let (first, second, third, gate) = (runs.clone(), runs.clone(), runs.clone(), gate.clone());
    let router = Router::new()
        .route(
            "/",
            on_post(async move || numbered(&first).map(axum::body::Body::new)),
        )
        .route(
            "/held",
            on_post(async move || {
                gate.pass().await;
                numbered(&second).map(axum::body::Body::new)
            }),
        )
        .route(
            "/empty",
            on_post(async move || {
                third.started();
                StatusCode::NO_CONTENT
            }),
        )
        .route_layer(builder.build().unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

fn head(path: &str, key: &str, more: &str) -> String {
    format!(
        "POST {path} HTTP/1.1\r\nHost: test\r\nx-user: ada\r\nx-tenant: acme\r\nIdempotency-Key: {key}\r\n\
         Connection: close\r\n{more}\r\n"
    )
}

/// Writes the chunks with pauses between them, and reads the whole response.
async fn exchange(address: SocketAddr, chunks: &[&[u8]]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    for chunk in chunks {
        stream.write_all(chunk).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut response = Vec::new();
    with_timeout(stream.read_to_end(&mut response)).await.unwrap();
    String::from_utf8(response).unwrap()
}

#[tokio::test]
async fn framing_does_not_affect_the_fingerprint() {
    let (runs, gate) = (Runs::default(), Gate::new());
    let address = serve(builder(TestStore::new()), &runs, &gate).await;
    let whole = format!("{}abcdef", head("/", "k", "Content-Length: 6\r\n"));
    let chunked = head("/", "k", "Transfer-Encoding: chunked\r\n");
    let first = exchange(address, &[whole.as_bytes()]).await;
    assert!(
        first.starts_with("HTTP/1.1 201 ") && first.ends_with("\r\n\r\nrun 1"),
        "{first}"
    );
    let chunks: &[&[u8]] = &[
        chunked.as_bytes(),
        b"2\r\nab\r\n",
        b"3\r\ncde\r\n",
        b"1\r\nf\r\n",
        b"0\r\n\r\n",
    ];
    let again = exchange(address, chunks).await;
    assert!(
        again.contains("idempotent-replayed: true") && again.ends_with("\r\n\r\nrun 1"),
        "{again}"
    );
    assert!(
        again.to_lowercase().contains("content-length: 5") && !again.contains("chunked"),
        "{again}"
    );
    let other = exchange(address, &[chunked.as_bytes(), b"6\r\nabcdeg\r\n0\r\n\r\n"]).await;
    assert!(other.starts_with("HTTP/1.1 409 "), "{other}");
    assert_eq!(runs.count(), 1);
}

/// A client that writes everything before it reads sees the 413, not a reset connection.
#[tokio::test]
async fn an_oversized_body_is_drained() {
    let (runs, gate) = (Runs::default(), Gate::new());
    let address = serve(builder(TestStore::new()), &runs, &gate).await;
    let body = vec![b'x'; 3 << 20];
    let known = head("/", "k", &format!("Content-Length: {}\r\n", body.len()));
    let response = exchange(address, &[known.as_bytes(), &body]).await;
    assert!(
        response.starts_with("HTTP/1.1 413 ") && response.contains("over the limit"),
        "{response}"
    );
    let mut chunked = head("/", "k", "Transfer-Encoding: chunked\r\n").into_bytes();
    chunked.extend(format!("{:x}\r\n", body.len()).bytes());
    chunked.extend(&body);
    chunked.extend(b"\r\n0\r\n\r\n");
    let response = exchange(address, &[&chunked]).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    assert_eq!(runs.count(), 0);
}

#[tokio::test]
async fn an_oversized_request_gets_413_instead_of_100_continue() {
    let (runs, gate) = (Runs::default(), Gate::new());
    let address = serve(builder(TestStore::new()), &runs, &gate).await;
    let expect_continue = |length| {
        head(
            "/",
            "k",
            &format!("Expect: 100-continue\r\nContent-Length: {length}\r\n"),
        )
    };
    let response = exchange(address, &[expect_continue(65_537).as_bytes()]).await;
    assert!(response.starts_with("HTTP/1.1 413 "), "{response}");
    let response = exchange(address, &[expect_continue(3).as_bytes(), b"abc"]).await;
    assert!(
        response.starts_with("HTTP/1.1 100 ") && response.contains("HTTP/1.1 201 "),
        "{response}"
    );
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn connection_close_applies_only_to_the_first_response() {
    let layer = builder(TestStore::new()).build().unwrap();
    let handler = async || [("connection", "x-option, Close"), ("x-option", "1")];
    let router = Router::new().route("/", on_post(handler).route_layer(layer));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    let request = head("/", "k", "Content-Length: 0\r\n").replace("Connection: close\r\n", "");
    let first = exchange(address, &[request.as_bytes()]).await;
    assert!(first.contains("connection: close"), "{first}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.repeat(2).as_bytes()).await.unwrap();
    let mut replays = Vec::new();
    with_timeout(async {
        while replays.windows(4).filter(|end| end == b"\r\n\r\n").count() < 2 {
            assert_ne!(
                stream.read_buf(&mut replays).await.unwrap(),
                0,
                "closed by a replay"
            );
        }
    })
    .await;
    let replays = String::from_utf8(replays).unwrap();
    assert_eq!(
        replays.matches("idempotent-replayed: true").count(),
        2,
        "{replays}"
    );
    assert!(!replays.contains("connection"), "{replays}");
}

#[tokio::test]
async fn a_disconnect_during_upload_sends_no_begin() {
    let (runs, gate, store) = (Runs::default(), Gate::new(), TestStore::new());
    let address = serve(builder(store.clone()), &runs, &gate).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    let half = format!("{}abc", head("/", "k", "Content-Length: 6\r\n"));
    stream.write_all(half.as_bytes()).await.unwrap();
    drop(stream);
    let whole = format!("{}abcdef", head("/", "k", "Content-Length: 6\r\n"));
    let response = exchange(address, &[whole.as_bytes()]).await;
    assert!(response.starts_with("HTTP/1.1 201 "), "{response}");
    assert_eq!((runs.count(), store.commands()), (1, vec!["BEGIN", "COMPLETE"]));
}

#[tokio::test]
async fn a_disconnect_during_the_handler_still_stores_the_response() {
    let (runs, gate, store) = (Runs::default(), Gate::new(), TestStore::new());
    let address = serve(builder(store.clone()), &runs, &gate).await;
    let request = format!("{}abc", head("/held", "k", "Content-Length: 3\r\n"));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    gate.wait_reached().await;
    drop(stream);
    // Give the server time to notice the disconnect.
    tokio::time::sleep(Duration::from_millis(50)).await;
    gate.let_one_through();
    with_timeout(async {
        loop {
            let response = exchange(address, &[request.as_bytes()]).await;
            if response.contains("idempotent-replayed: true") {
                return assert!(response.ends_with("run 1"), "{response}");
            }
            assert!(response.starts_with("HTTP/1.1 409 "), "{response}");
        }
    })
    .await;
    assert_eq!(runs.count(), 1);
}

/// Empty responses, rejections and replays must not desynchronize a keep-alive connection.
#[tokio::test]
async fn a_connection_stays_usable() {
    let (runs, gate) = (Runs::default(), Gate::new());
    let address = serve(builder(TestStore::new()), &runs, &gate).await;
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream))
            .await
            .unwrap();
    tokio::spawn(connection);
    let mut call = async |path: &str, key: &str, body: &'static str| -> TestResponse {
        let request = Request::builder()
            .method("POST")
            .uri(path)
            .header("host", "test")
            .header("x-user", "ada")
            .header("x-tenant", "acme")
            .header("idempotency-key", key)
            .body(Full::from(body))
            .unwrap();
        sender.ready().await.unwrap();
        collect(with_timeout(sender.send_request(request)).await.unwrap()).await
    };
    for round in 1..=3 {
        let empty = call("/empty", "e", "").await;
        assert_eq!(
            (empty.status, empty.header("content-length"), empty.is_replay()),
            (204, None, round > 1)
        );
        let full = call("/", "k", "body").await;
        assert_eq!(
            (full.status, full.is_replay(), full.body.len()),
            (201, round > 1, 5)
        );
        assert_eq!(call("/", "k", "other").await.status, 409);
        assert_eq!(call("/", "", "").await.status, 400);
    }
    assert_eq!(runs.count(), 2);
}

#[tokio::test]
async fn the_http_version_does_not_affect_the_fingerprint() {
    let (service, runs) = numbered_service(builder(TestStore::new()));
    for version in [Version::HTTP_2, Version::HTTP_11, Version::HTTP_10] {
        let mut request = post("/", "k", "x");
        *request.version_mut() = version;
        assert_eq!(send(&service, request).await.body, "run 1");
    }
    assert_eq!(runs.count(), 1);
}
