//! HTTP/2 stream resets. A truncated upload must never run, whatever the error code.
//!
//! These tests use `h2` directly, because hyper's client resets only with CANCEL.

use std::net::SocketAddr;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, SendStream};
use http::Request;
use tokio::net::TcpStream;

use crate::protocols::serve;
use crate::support::{Gate, Runs, TestStore, with_timeout};

struct Client(SendRequest<Bytes>);

impl Client {
    async fn connect(address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).await.unwrap();
        let (sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Client(sender)
    }

    /// Sends the request headers, with an optional `Content-Length`.
    async fn begin(&mut self, key: &str, announced: Option<usize>) -> (ResponseFuture, SendStream<Bytes>) {
        let mut request = Request::builder()
            .method("POST")
            .uri("http://test/")
            .header("x-user", "ada")
            .header("x-tenant", "acme")
            .header("idempotency-key", key);
        if let Some(length) = announced {
            request = request.header("content-length", length);
        }
        let request = request.body(()).unwrap();
        let sender = with_timeout(self.0.clone().ready()).await.unwrap();
        self.0 = sender;
        self.0.send_request(request, false).unwrap()
    }

    /// Sends a complete request. Returns the response's status and body.
    async fn call(&mut self, key: &str, body: &'static str) -> (u16, Bytes) {
        let (response, mut stream) = self.begin(key, None).await;
        stream
            .send_data(Bytes::from_static(body.as_bytes()), true)
            .unwrap();
        let response = with_timeout(response).await.unwrap();
        let status = response.status().as_u16();
        let mut bytes = Vec::new();
        let mut body = response.into_body();
        while let Some(data) = with_timeout(body.data()).await {
            bytes.extend(data.unwrap());
        }
        (status, Bytes::from(bytes))
    }
}

/// NO_ERROR is the critical code: hyper then ends the body as if it were complete.
#[tokio::test]
async fn a_reset_during_upload_sends_no_begin() {
    let (runs, store) = (Runs::default(), TestStore::new());
    let address = serve(store.clone(), &runs, &Gate::new()).await;
    let mut client = Client::connect(address).await;
    let mut expected = 1;
    assert_eq!(client.call("other", "x").await, (201, Bytes::from("run 1")));
    // Codes 0 to 13 are defined; 14 is unknown.
    for code in 0..15 {
        for announced in [None, Some("half and half".len())] {
            let what = format!("{:?}, length {announced:?}", Reason::from(code));
            let key = format!("k-{code}-{}", announced.is_some());
            store.commands();
            let (response, mut stream) = client.begin(&key, announced).await;
            stream.send_data(Bytes::from_static(b"half "), false).unwrap();
            // Each response on a later stream proves that the earlier frames have arrived.
            assert_eq!(client.call("other", "x").await.0, 201);
            stream.send_reset(Reason::from(code));
            assert_eq!(client.call("other", "x").await.0, 201);
            assert!(with_timeout(response).await.is_err());
            assert_eq!(
                (runs.count(), store.commands()),
                (expected, vec!["BEGIN"; 2]),
                "{what}"
            );
            // The key is still unused.
            expected += 1;
            let body = Bytes::from(format!("run {expected}"));
            assert_eq!(client.call(&key, "half and half").await, (201, body), "{what}");
        }
    }
    assert_eq!(runs.count(), expected);
}

#[tokio::test]
async fn a_reset_after_the_upload_does_not_cancel_the_attempt() {
    let (runs, gate, store) = (Runs::default(), Gate::new(), TestStore::new());
    let address = serve(store.clone(), &runs, &gate).await;
    let mut client = Client::connect(address).await;
    let gate = store.hold_begin();
    let (response, mut stream) = client.begin("k", None).await;
    stream.send_data(Bytes::from_static(b"whole"), true).unwrap();
    gate.wait_reached().await;
    stream.send_reset(Reason::NO_ERROR);
    assert!(with_timeout(response).await.is_err());
    store.hold_nothing();
    gate.let_one_through();
    with_timeout(async {
        loop {
            match client.call("k", "whole").await {
                (201, body) => return assert_eq!(body, "run 1"),
                (status, _) => assert_eq!(status, 409),
            }
        }
    })
    .await;
    assert_eq!(runs.count(), 1);
}
