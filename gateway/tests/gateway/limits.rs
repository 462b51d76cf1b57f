//! Anonymous clients that hold requests open, beside a customer.

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::Request;
use idem_harness::http::{Connection, Message};
use idem_harness::process::Probe;
use idem_harness::wait::{TIMEOUT, wait_until};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::backend::{Scripted, response, serve};
use crate::http2::{connect, uncovered};
use crate::support::{Gateway, SHORT_TIMEOUT_MS, store};

const EVENTS: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n";

/// The backend and the auth-url. It waits for the body of `/`.
fn shop(request: &Message) -> Vec<u8> {
    let is_customer = request.header("authorization").is_some();
    match request.start.split(' ').nth(1).unwrap() {
        "/whoami" if is_customer => response(200, "x-principal: ada\r\n", ""),
        "/whoami" => response(401, "", &"x".repeat(60_000)),
        "/pay" => response(201, "", "paid"),
        "/events" => EVENTS.to_owned(),
        "/socket" => "HTTP/1.1 101 X\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n".to_owned(),
        _ => String::new(),
    }
    .into()
}

/// Begins a request whose body does not end.
async fn begin(client: &SendRequest<Bytes>, request: Request<()>) -> (ResponseFuture, SendStream<Bytes>) {
    let mut client = client.clone().ready().await.unwrap();
    client.send_request(request, false).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn endless_uploads_over_http2_leave_descriptors_for_a_customer() {
    let (backend, store) = (serve(shop), store());
    let gateway = Gateway::with_open_files(
        655,
        &format!(
            "--store redis://{} --upstream http://{backend} --principal auth-url=http://{backend}/whoami --require-key no --max-connections 100",
            store.address
        ),
    );
    let (mut responses, mut bodies) = (JoinSet::new(), Vec::new());
    for _ in 0..7 {
        let (client, _) = connect(&gateway, 65_535).await;
        for _ in 0..100 {
            let (response, body) = begin(&client, uncovered()).await;
            responses.spawn(response);
            bodies.push(body);
        }
    }
    // Each connection has one reserved permit, and all share 50.
    for _ in 0..700 - 7 - 50 {
        let response = timeout(TIMEOUT, responses.join_next()).await.unwrap();
        assert_eq!(response.unwrap().unwrap().unwrap().status(), 503);
    }
    let mut customer = gateway.connect();
    for key in 0..20 {
        let payment = Message::post("/pay", &key.to_string(), "");
        for request in [payment.clone(), payment.method("GET")] {
            assert_eq!(customer.call(&request).unwrap().body, "paid");
        }
    }
    assert!(Probe::new(gateway.process.pid()).descriptors() < 128);
}

#[test]
fn a_stream_or_a_tunnel_counts_until_it_ends_and_leaves_a_connection_for_a_payment() {
    let (backend, store) = (serve(shop), store());
    let gateway = Gateway::start(&store, backend, "--max-connections 4");
    let get = |path| Message::post(path, "k", "").method("GET");
    let open = |request: &Message| {
        let mut client = gateway.connect();
        client.write(request.encode()).unwrap();
        (client.read_head().unwrap().status(), client)
    };
    let socket = get("/socket")
        .set("connection", "upgrade")
        .set("upgrade", "websocket");
    let mut held = Vec::from([&get("/events"), &get("/events"), &socket].map(open));
    assert_eq!(
        Vec::from_iter(held.iter().map(|(status, _)| *status)),
        [200, 200, 101]
    );
    for key in ["1", "2"] {
        let mut refused = gateway.connect();
        refused
            .call(&get("/pay"))
            .unwrap()
            .assert_problem(503, "max-connections");
        assert_eq!(gateway.call(&Message::post("/pay", key, "")).body, "paid");
        held.pop();
        wait_until("the permit is free", || {
            let stream = open(&get("/events"));
            let is_admitted = stream.0 == 200;
            held.splice(..0, is_admitted.then_some(stream));
            is_admitted
        });
    }
}

/// The gateway does not store a 503, so it streams the body.
#[test]
fn a_client_that_leaves_an_endless_covered_response_frees_its_connection() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(&store, backend.address, "--max-connections 2");
    let (request, mut client) = (Message::post("/", "k", ""), gateway.connect());
    client.write(request.encode()).unwrap();
    let mut server = backend.accept();
    server.read().unwrap();
    server.write(EVENTS.replace("200 OK", "503 X")).unwrap();
    assert_eq!(client.read_head().unwrap().status(), 503);
    assert_eq!(client.read_chunk().unwrap(), "a");
    drop(client);
    // The later client calls first, so the gateway must have accepted both.
    for mut client in [gateway.connect(), gateway.connect()].into_iter().rev() {
        client.call(&request).unwrap().assert_problem(409, "in-progress");
    }
}

#[test]
fn the_options_are_lowered_to_fit_the_open_files() {
    let flags = "--store redis://127.0.0.1:1 --upstream http://127.0.0.1:1";
    let log = |limit, more| Gateway::with_open_files(limit, &format!("{flags} {more}")).log();
    let lowered = log(655, "");
    for words in [
        "max-connections is 102 instead of 10000",
        "max-in-flight is 102 instead of 1024",
        "only 655 files",
    ] {
        assert!(lowered.contains(words), "{lowered}");
    }
    assert!(!log(655, "--max-connections 100 --max-in-flight 100").contains("instead of"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_stalled_upload_ends_before_during_and_after_its_response() {
    let (backend, store) = (Scripted::start(), store());
    let gateway = Gateway::start(
        &store,
        backend.address,
        &format!("--require-key no --response-timeout-ms {SHORT_TIMEOUT_MS}"),
    );
    let (client, _) = connect(&gateway, 65_535).await;
    let answer = |bytes: &str| {
        let mut server = backend.accept();
        server.read_head().and_then(|_| server.write(bytes)).unwrap();
        server
    };
    let (busy, mut upload) = begin(&client, uncovered()).await;
    let mut busy_server = answer("");
    let (mut servers, mut clients, mut streams) = (Vec::new(), Vec::<Connection>::new(), Vec::new());
    for bytes in ["", EVENTS, "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"] {
        let (mut plain, request) = (
            gateway.connect(),
            Message::post("/", "", "").without("idempotency-key"),
        );
        plain
            .write(request.head() + "content-length: 9\r\n\r\nhalf")
            .unwrap();
        clients.push(plain);
        servers.push(answer(bytes));
        streams.push(begin(&client, uncovered()).await);
        servers.push(answer(bytes));
    }
    let ended = std::thread::spawn(move || {
        clients[0]
            .read()
            .unwrap()
            .assert_problem(408, "did not arrive in time");
        for connection in servers.iter_mut().chain(&mut clients) {
            connection.read_until_closed();
        }
    });
    wait_until("the stalled uploads have ended", || {
        upload.send_data("more".into(), false).unwrap();
        busy_server.read_chunk().unwrap();
        ended.is_finished()
    });
    ended.join().unwrap();
    for ((response, mut body), status) in streams.into_iter().zip([408, 200, 200]) {
        let reset = std::future::poll_fn(|context| body.poll_reset(context));
        drop(timeout(TIMEOUT, reset).await.unwrap());
        // A reset can discard a response that was not read yet.
        assert!(
            response
                .await
                .map_or(true, |response| response.status() == status)
        );
    }
    busy_server.write(response(201, "", "")).unwrap();
    assert_eq!(busy.await.unwrap().status(), 201);
}

/// The strangers send no body, read no response, or reset their requests at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn strangers_keep_no_permit_of_covered_requests() {
    let (backend, store) = (serve(shop), store());
    let flags = format!("--principal auth-url=http://{backend}/whoami --max-connections 4 --max-in-flight 4");
    let gateway = Gateway::start(&store, backend, &flags);
    let keyed = |key: u32| Request::post("http://shop.example/pay").header("idempotency-key", key);
    let ((stranger, _), mut held) = (connect(&gateway, 0).await, Vec::new());
    let probe = Probe::new(gateway.process.pid());
    let before = probe.descriptors();
    for key in 0..20 {
        let (response, body) = begin(&stranger, keyed(key).body(()).unwrap()).await;
        let response = response.await.unwrap();
        assert_eq!(response.status(), 401);
        held.push((response, body));
    }
    for key in 0..15 {
        let (_, mut body) = begin(&stranger, keyed(key).body(()).unwrap()).await;
        body.send_reset(h2::Reason::CANCEL);
    }
    assert_eq!(gateway.call(&Message::post("/pay", "k", "")).body, "paid");
    assert_eq!(store.ask("DBSIZE"), ":1");
    wait_until("no refusal holds a connection to the auth-url", || {
        probe.descriptors() < before + 10
    });
}
