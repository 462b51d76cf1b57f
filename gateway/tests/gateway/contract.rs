//! The contract of the HTTP layer, in front of each real backend.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use idem_client::RedisStore;
use idem_harness::nodes::Node;
use idem_harness::wait::wait_until;
use idem_http::{IdempotencyLayer, Principal};
use tower::{Layer, ServiceExt};

use crate::backend::Backend;
use crate::support::{Gateway, store};
use idem_harness::http::Message;

struct Site {
    store: Node,
    backend: Backend,
    gateway: Gateway,
    /// Shares the store, waits for pending operations, and requires a key.
    second: Gateway,
}

#[test]
#[ignore = "needs gateway/tests/backends/install"]
fn in_front_of_go() {
    check("go");
}

#[test]
#[ignore = "needs gateway/tests/backends/install"]
fn in_front_of_spring_boot() {
    check("spring");
}

#[test]
#[ignore = "needs gateway/tests/backends/install"]
fn in_front_of_django() {
    check("django");
}

fn check(name: &str) {
    let backend = Backend::start(name);
    let (store, address) = (store(), backend.address);
    let flags = format!("--principal auth-url=http://{address}/whoami");
    let site = Site {
        gateway: Gateway::start(&store, address, &flags),
        second: Gateway::start(
            &store,
            address,
            &format!("{flags} --wait-ms 60000 --require-key no --profile ietf"),
        ),
        store,
        backend,
    };
    a_retry_replays_through_any_gateway(&site);
    another_request_with_the_key_conflicts(&site);
    invalid_requests_do_not_run(&site);
    the_status_decides_about_the_key(&site);
    duplicates_get_409_or_wait(&site);
    callers_are_separate_and_authorized(&site);
    the_rust_layer_replays_the_record(&site);
    only_covered_requests_need_the_store(site);
}

fn a_retry_replays_through_any_gateway(site: &Site) {
    for method in ["POST", "PUT", "PATCH", "DELETE"] {
        let request = Message::post("/payments?bytes=20000", method, method).method(method);
        let first = site.gateway.call(&request.clone().set("accept-encoding", "gzip"));
        assert!(
            first.status() == 201 && !first.is_replay() && first.header("set-cookie").is_some(),
            "{first:?}"
        );
        let respelled = request
            .clone()
            .set("idempotency-key", &format!("\"{method}\""))
            .set("host", "SHOP.example.:8081");
        for replay in [site.gateway.call(&request), site.second.call(&respelled)] {
            assert_eq!(
                (replay.status(), replay.is_replay(), &replay.body),
                (201, true, &first.body)
            );
            for name in ["content-type", "content-length", "etag", "location"] {
                assert_eq!(replay.header(name).unwrap(), first.header(name).unwrap());
            }
            assert_eq!(replay.header("set-cookie"), None);
        }
        assert_eq!(site.backend.runs(method), 1);
    }
}

fn another_request_with_the_key_conflicts(site: &Site) {
    let request = |target, body| Message::post(target, "reused", body);
    assert_eq!(site.gateway.call(&request("/payments", "reused")).status(), 201);
    for other in [
        request("/payments", "other"),
        request("/payments?dry=1", "reused"),
        request("/payments/", "reused"),
        request("//payments", "reused"),
        request("/a/../payments", "reused"),
        request("/%70ayments", "reused"),
        request("/payments;a", "reused"),
        request("/payments", "reused").method("PUT"),
        request("/payments", "reused").set("x-http-method-override", "DELETE"),
        request("/payments", "reused").set("content-type", "text/plain"),
    ] {
        site.gateway.call(&other).assert_problem(409, "problem:reused");
        site.second.call(&other).assert_problem(422, "problem:reused");
    }
    assert_eq!((site.backend.runs("reused"), site.backend.runs("other")), (1, 0));
}

fn invalid_requests_do_not_run(site: &Site) {
    let request = |key: &str| Message::post("/payments", key, "invalid");
    let keyless = request("k").without("idempotency-key");
    for invalid in [
        request(""),
        request("a b"),
        request("é"),
        request(&"k".repeat(256)),
        request("k").append("idempotency-key", "k"),
    ] {
        site.gateway
            .call(&invalid)
            .assert_problem(400, "missing-or-invalid");
    }
    site.gateway
        .call(&keyless)
        .assert_problem(400, "missing-or-invalid");
    site.gateway
        .call(&request("k").method("post"))
        .assert_problem(405, "only POST");
    site.gateway
        .call(&Message::post("/payments", "k", &"x".repeat(65_537)))
        .assert_problem(413, "over the limit");
    assert_eq!(site.backend.runs("invalid"), 0);
    let get = request("k").method("GET");
    for (gateway, uncovered) in [
        (&site.second, &keyless),
        (&site.second, &keyless),
        (&site.gateway, &get),
    ] {
        assert_eq!(gateway.call(uncovered).status(), 201);
    }
    assert_eq!(site.backend.runs("invalid"), 3);
}

fn the_status_decides_about_the_key(site: &Site) {
    let twice = |query: &str| {
        let request = Message::post(&format!("/payments?{query}"), query, query);
        (
            site.gateway.call(&request),
            site.gateway.call(&request),
            site.backend.runs(query),
        )
    };
    for status in [200, 204, 303, 307, 308, 400, 401, 403, 404, 409, 422, 429] {
        let (first, second, runs) = twice(&format!("status={status}"));
        let is_stored = ![307, 308, 401, 403, 429].contains(&status);
        assert_eq!(
            (first.status(), second.status(), second.is_replay()),
            (status, status, is_stored)
        );
        assert_eq!(runs, if is_stored { 1 } else { 2 }, "{status}");
    }
    let (_, second, runs) = twice("status=429&bytes=100000");
    assert_eq!((second.status(), runs), (429, 2));
    for (query, status) in [
        ("status=500", 500),
        ("status=502", 502),
        ("status=503", 503),
        ("status=504", 504),
        ("bytes=65536", 500),
    ] {
        let (first, second, runs) = twice(query);
        assert_eq!((first.status(), runs), (status, 1));
        second.assert_problem(409, "in-progress");
    }
}

/// The first client disconnects while the backend works.
fn duplicates_get_409_or_wait(site: &Site) {
    let request = Message::post("/payments?until=released", "slow", "slow");
    let mut first = site.gateway.connect();
    first.write(request.encode()).unwrap();
    site.backend.wait_for_run("slow");
    drop(first);
    let refused = site.gateway.call(&request);
    refused.assert_problem(409, "in-progress");
    assert_eq!(refused.header("retry-after").unwrap(), "1");
    let pending = site.store.number("idem_pending");
    let mut waiting = Vec::from_iter((0..50).map(|_| site.second.connect()));
    waiting
        .iter_mut()
        .for_each(|client| client.write(request.encode()).unwrap());
    wait_until("the duplicates ask", || {
        site.store.number("idem_pending") >= pending + 100
    });
    site.backend.create("released");
    let stored = site.gateway.call_until_confirmed(&request);
    for mut client in waiting {
        let replay = client.read().unwrap();
        assert_eq!(
            (replay.status(), replay.is_replay(), &replay.body),
            (201, true, &stored.body)
        );
    }
    assert_eq!(site.backend.runs("slow"), 1);
}

fn callers_are_separate_and_authorized(site: &Site) {
    let ada = Message::post("/payments", "shared", "shared");
    let bob = ada
        .clone()
        .set("authorization", "Bearer bob")
        .set("x-principal", "ada");
    for request in [&ada, &bob, &ada.clone().set("host", "other.example")] {
        assert!(!site.gateway.call(request).is_replay());
        assert!(site.gateway.call(request).is_replay());
    }
    site.backend.create("revoked-bob");
    assert_eq!(site.gateway.call(&bob).status(), 401);
    assert_eq!(site.gateway.call(&bob.without("authorization")).status(), 401);
    let runs = site
        .backend
        .all_runs()
        .into_iter()
        .filter(|run| run.1 == "shared");
    assert_eq!(std::collections::BTreeSet::from_iter(runs).len(), 3);
    assert_eq!(site.backend.runs("shared"), 3);
}

fn the_rust_layer_replays_the_record(site: &Site) {
    let first = site.gateway.call(&Message::post("/payments?a=1", "rust", "rust"));
    let store = RedisStore::open(format!("redis://{}", site.store.address)).unwrap();
    let principal = |_: &_| Some(Principal::new("gateway", "", "ada"));
    let layer = IdempotencyLayer::builder(store, "shop", principal, "shop.example");
    let layer = layer.retry_for(idem_harness::wait::TIMEOUT).build().unwrap();
    let handler = tower::service_fn(async |_| {
        Ok::<_, Infallible>(http::Response::new(Full::<Bytes>::from("ran again")))
    });
    let request = http::Request::post("/payments?a=1").header("idempotency-key", "rust");
    let replay = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let response = layer
            .layer(handler)
            .oneshot(request.body(Full::<Bytes>::from("rust")).unwrap());
        response
            .await
            .unwrap()
            .into_body()
            .collect()
            .await
            .unwrap()
            .to_bytes()
    });
    assert_eq!(replay, first.body);
}

fn only_covered_requests_need_the_store(mut site: Site) {
    let (request, address) = (
        Message::post("/payments", "outage", "outage"),
        site.backend.address,
    );
    site.store.kill();
    let impatient = Gateway::start(&site.store, address, "--retry-for-ms 0");
    impatient.call(&request).assert_problem(503, "did not run");
    assert!(
        impatient
            .log()
            .contains(&format!("cannot connect to {}", site.store.address))
    );
    let upload = Message::post("/payments", "", "upload").without("idempotency-key");
    assert_eq!(site.second.call(&upload).status(), 201);
    site.store.start();
    assert_eq!(
        (site.gateway.call(&request).status(), site.backend.runs("outage")),
        (201, 1)
    );
}
