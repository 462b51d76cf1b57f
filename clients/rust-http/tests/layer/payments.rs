//! Runs the `payments` example as a process.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use idem_harness::nodes::Node;
use idem_harness::process::{Daemon, binaries, program};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::server::{namespace, options};
use crate::support::{TestResponse, collect, with_timeout};

pub(crate) const PAYMENT: &str = r#"{"amount":5}"#;

fn executable() -> PathBuf {
    binaries::example("payments")
}

/// The example's process. Killed on drop.
pub(crate) struct Payments {
    process: Daemon,
    address: String,
    namespace: String,
}

impl Payments {
    pub(crate) fn start(store: &str, flags: &[&str]) -> Payments {
        Payments::start_as(namespace(), store, flags)
    }

    /// A failed BEGIN is not repeated, so that a test of an outage gets its 503 at once.
    pub(crate) fn start_as(namespace: String, store: &str, flags: &[&str]) -> Payments {
        Payments::spawn(
            namespace,
            &[&["--store", store, "--retry-for-ms", "0"], flags].concat(),
        )
    }

    pub(crate) fn spawn(namespace: String, flags: &[&str]) -> Payments {
        let mut command = Command::new(executable());
        let process = Daemon::start(
            command
                .args(["--listen", "127.0.0.1:0", "--namespace", &namespace])
                .args(flags),
        );
        let address = process
            .ready_line()
            .strip_prefix("listening on http://")
            .unwrap()
            .to_owned();
        Payments {
            process,
            address,
            namespace,
        }
    }

    async fn call(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> TestResponse {
        let stream = TcpStream::connect(&self.address).await.unwrap();
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream))
                .await
                .unwrap();
        tokio::spawn(connection);
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", &self.address);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::from(body.to_owned())).unwrap();
        collect(with_timeout(sender.send_request(request)).await.unwrap()).await
    }

    /// Sends an authenticated request with an idempotency key.
    pub(crate) async fn keyed(&self, method: &str, path: &str, key: &str, body: &str) -> TestResponse {
        let headers = [("authorization", "Bearer acme:ada"), ("idempotency-key", key)];
        self.call(method, path, &headers, body).await
    }

    pub(crate) async fn runs(&self, route: &str) -> u64 {
        let runs = self.call("GET", "/runs", &[], "").await;
        assert_eq!(runs.status, 200);
        let runs: serde_json::Value = serde_json::from_slice(&runs.body).unwrap();
        runs.get(route).map_or(0, |count| count.as_u64().unwrap())
    }

    pub(crate) async fn wait_for_runs(&self, route: &str, count: u64) {
        with_timeout(async {
            while self.runs(route).await < count {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    }

    pub(crate) async fn pay(&self, key: &str) -> TestResponse {
        self.keyed("POST", "/payments", key, PAYMENT).await
    }

    /// Sends a request without reading the response.
    pub(crate) async fn start_request(&self, path: &str, key: &str, body: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).await.unwrap();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {}\r\nAuthorization: Bearer acme:ada\r\nIdempotency-Key: {key}\r\n\
             Content-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    pub(crate) fn signal(&self, name: &str) {
        let kill = format!("kill -{name} {}", self.process.pid());
        program::try_run(Command::new("sh").args(["-c", &kill])).unwrap();
    }

    pub(crate) async fn wait_exit(&mut self) -> Option<i32> {
        with_timeout(async {
            loop {
                if let Some(status) = self.process.wait_exit(Duration::ZERO) {
                    return status.code();
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await
    }
}

#[tokio::test]
async fn marked_routes_run_once() {
    let server = Node::primary(options());
    let payments = Payments::start(&server.address.to_string(), &[]);
    let body = r#"{"amount":5}"#;

    let first = payments.keyed("POST", "/payments", "create", body).await;
    assert_eq!(first.status, 201);
    for name in ["location", "etag", "set-cookie"] {
        assert!(first.headers.contains_key(name), "{name}");
    }
    let again = payments.keyed("POST", "/payments", "create", body).await;
    assert_eq!(
        (again.status, again.is_replay(), &again.body),
        (201, true, &first.body)
    );
    assert_eq!(again.header("etag"), first.header("etag"));
    assert_eq!(again.header("location"), first.header("location"));
    assert!(!again.headers.contains_key("set-cookie"));
    assert_eq!(
        payments
            .keyed("POST", "/payments", "create", r#"{"amount":6}"#)
            .await
            .status,
        409
    );
    assert_eq!(payments.runs("POST /payments").await, 1);

    for (method, path, key, status, route, runs) in [
        ("PUT", "/payments/1", "put", 200, "PUT /payments/{id}", 1),
        ("DELETE", "/payments/1", "delete", 200, "DELETE /payments/{id}", 1),
        ("POST", "/slow?ms=1", "slow", 200, "POST /slow", 1),
        ("POST", "/status?code=418", "status", 418, "POST /status", 1),
        ("POST", "/empty", "empty", 204, "POST /empty", 1),
        ("POST", "/big?bytes=65536", "big", 200, "POST /big", 1),
    ] {
        let first = payments.keyed(method, path, key, body).await;
        let again = payments.keyed(method, path, key, body).await;
        assert_eq!(
            (first.status, again.status, again.is_replay()),
            (status, status, true),
            "{path}"
        );
        assert_eq!(first.body, again.body);
        assert_eq!(payments.runs(route).await, runs);
    }
    for (path, key, route, runs) in [
        ("/panic", "panic", "POST /panic", 1),
        ("/big?bytes=65537", "big2", "POST /big", 2),
        ("/status?code=101", "status2", "POST /status", 2),
    ] {
        assert_eq!(payments.keyed("POST", path, key, "").await.status, 500, "{path}");
        assert_eq!(payments.keyed("POST", path, key, "").await.status, 409, "{path}");
        assert_eq!(payments.runs(route).await, runs);
    }
    let login = [("authorization", "Bearer acme:ada")];
    for run in 1..=2 {
        assert_eq!(payments.call("POST", "/plain", &login, "").await.status, 200);
        assert_eq!(payments.runs("POST /plain").await, run);
    }
}

#[tokio::test]
async fn requests_are_validated_in_order() {
    let server = Node::primary(options());
    let payments = Payments::start(&server.address.to_string(), &["--max-request", "10"]);
    let method = payments.call("GET", "/payments", &[], "").await;
    assert_eq!((method.status, method.header("allow")), (405, Some("POST")));
    let key = ("idempotency-key", "k");
    let login = ("authorization", "Bearer acme:ada");
    for (headers, status) in [
        (vec![], 401),
        (vec![("authorization", "Bearer nonsense"), key], 401),
        (vec![("authorization", "Bearer acme:"), key], 401),
        (vec![("authorization", "Bearer :ada"), key], 500),
        (vec![login], 400),
        (vec![login, key, key], 400),
        (vec![login, key], 413),
    ] {
        let response = payments
            .call("POST", "/payments", &headers, r#"{"amount":5}"#)
            .await;
        assert_eq!(response.status, status, "{headers:?}");
        assert_eq!(response.problem()["status"], status);
    }
    assert_eq!(payments.runs("POST /payments").await, 0);
}

#[tokio::test]
async fn flags_configure_the_layer() {
    let server = Node::primary(options());
    let flags = [
        "--profile",
        "ietf",
        "--max-response",
        "10",
        "--retention-ms",
        "60000",
    ];
    let payments = Payments::start(&server.address.to_string(), &flags);
    assert_eq!(payments.keyed("POST", "/big?bytes=10", "a", "").await.status, 200);
    assert_eq!(
        payments.keyed("POST", "/big?bytes=10", "a", "other").await.status,
        422
    );
    assert_eq!(payments.keyed("POST", "/big?bytes=11", "b", "").await.status, 500);
    assert_eq!(payments.keyed("POST", "/big?bytes=11", "b", "").await.status, 409);

    for wrong in [
        ["--retention-ms", "0"],
        ["--hold-ms", "0"],
        ["--ledger", "/"],
        ["--max-request", "0"],
        ["--max-response", "1048577"],
    ] {
        let mut command = Command::new(executable());
        command.args(["--listen", "127.0.0.1:0"]).args(wrong);
        assert_eq!(program::run(&mut command, b"").code, Some(1), "{wrong:?}");
    }
}

/// The signal arrives during two handlers. One client waits for its response, and the other has disconnected.
#[tokio::test]
async fn shutdown_finishes_attempts_in_flight() {
    let server = Node::primary(options());
    let address = server.address.to_string();
    for signal in ["TERM", "INT"] {
        let mut payments = Payments::start(&address, &[]);
        let left = payments.start_request("/slow?ms=700", "left", "").await;
        let mut waiting = payments.start_request("/slow?ms=300", "waiting", "").await;
        payments.wait_for_runs("POST /slow", 2).await;
        drop(left);
        payments.signal(signal);
        let mut response = String::new();
        with_timeout(waiting.read_to_string(&mut response)).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 200 "), "{signal}: {response}");
        assert_eq!(payments.wait_exit().await, Some(0), "{signal}");

        let again = Payments::start_as(payments.namespace.clone(), &address, &[]);
        for (path, key) in [("/slow?ms=700", "left"), ("/slow?ms=300", "waiting")] {
            let replay = again.keyed("POST", path, key, "").await;
            assert!(replay.status == 200 && replay.is_replay(), "{signal}: {replay:?}");
        }
        assert_eq!(again.runs("POST /slow").await, 0);
    }
}

#[tokio::test]
async fn starts_while_the_store_is_down() {
    let mut server = Node::primary(options());
    server.kill();
    let payments = Payments::start(&server.address.to_string(), &[]);
    let body = r#"{"amount":5}"#;
    assert_eq!(payments.keyed("POST", "/payments", "k", body).await.status, 503);
    assert_eq!(payments.runs("POST /payments").await, 0);
    server.start();
    assert_eq!(payments.keyed("POST", "/payments", "k", body).await.status, 201);
    server.kill();
    assert_eq!(payments.keyed("POST", "/payments", "k", body).await.status, 503);
    server.start();
    assert!(payments.keyed("POST", "/payments", "k", body).await.is_replay());
    assert_eq!(payments.runs("POST /payments").await, 1);
}
