//! The overhead of the layer. A marked route adds hashing, one task and at most two round trips.
//!
//! ```text
//! cargo bench -p idem-bench                                    # with a stub store
//! IDEM_TEST_ADDR=127.0.0.1:6379 cargo bench -p idem-bench      # also with a running server
//! ```
//!
//! * `unmarked` compares an unmarked route in routers with and without a marked route.
//! * `marked` compares a bare handler, a run and a replay on the stub store. It also asserts the number of commands.
//! * `server` compares a run and a replay with the same commands sent directly.

use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use bytes::Bytes;
use criterion::{BenchmarkId, Criterion, criterion_group, criterion_main};
use http::Request;
use idem_client::{Begin, BeginOptions, Error, OwnerToken, RedisStore, Store, redis};
use idem_http::{IdempotencyLayer, Principal, storage_key};
use tokio::runtime::Runtime;
use tower::ServiceExt;

const ACQUIRED: Begin = Begin::Acquired {
    fence: None,
    age: None,
};

/// Replies immediately: `completed` if `replay` is set, and `acquired` otherwise.
#[derive(Clone, Default)]
struct StubStore {
    commands: Arc<AtomicU64>,
    replay: Option<Vec<u8>>,
}

impl Store for StubStore {
    async fn begin(
        &self,
        _: &[u8],
        _: &[u8],
        _: &[u8],
        _: Duration,
        _: BeginOptions,
    ) -> Result<Begin, Error> {
        self.commands.fetch_add(1, Ordering::Relaxed);
        Ok(self.replay.clone().map_or(ACQUIRED, Begin::Completed))
    }

    async fn complete(&self, _: &[u8], _: &[u8], _: &[u8], _: &[u8]) -> Result<bool, Error> {
        self.commands.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }

    async fn extend(&self, _: &[u8], _: &[u8], _: &[u8], _: Duration) -> Result<bool, Error> {
        unreachable!("the layer does not renew")
    }

    async fn abort(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<bool, Error> {
        self.commands.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }
}

fn once<S: Store>(store: S, namespace: &str) -> IdempotencyLayer<S> {
    let principal = |_: &_| Some(Principal::new("Bearer", "bench", "ada"));
    IdempotencyLayer::builder(store, namespace, principal, |_| "acme".to_owned())
        .max_request_bytes(1 << 20)
        .retention(Duration::from_secs(60))
        .build()
        .expect("the settings are in range")
}

/// Reads the body, like a real handler.
fn handler() -> axum::routing::MethodRouter {
    post(async |body: Bytes| body.len().to_string())
}

fn request(path: &str, key: &str, body: &Bytes) -> Request<Body> {
    Request::post(path)
        .header("content-type", "application/json")
        .header("idempotency-key", key)
        .body(Body::from(body.clone()))
        .expect("the request is valid")
}

fn call(runtime: &Runtime, router: &Router, request: Request<Body>) -> u16 {
    let Ok(response) = runtime.block_on(router.clone().oneshot(request));
    response.status().as_u16()
}

fn runtime() -> Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime for the benchmark")
}

fn unmarked(criterion: &mut Criterion) {
    let runtime = runtime();
    let body = Bytes::from(vec![b'x'; 1024]);
    let marked = handler().route_layer(once(StubStore::default(), "bench"));
    let bare = Router::new()
        .route("/plain", handler())
        .route("/other", handler());
    let beside = Router::new().route("/plain", handler()).route("/other", marked);
    let mut group = criterion.benchmark_group("unmarked");
    for (name, router) in [
        ("no layer in the router", &bare),
        ("beside a marked route", &beside),
    ] {
        group.bench_function(name, |bencher| {
            bencher.iter(|| black_box(call(&runtime, router, request("/plain", "k", &body))));
        });
    }
    group.finish();
}

fn marked(criterion: &mut Criterion) {
    let runtime = runtime();
    let run = StubStore::default();
    let replay = StubStore {
        // 200 without headers, and the body `1024`.
        replay: Some(b"\x01\x00\xc8\x00\x00\x00\x00\x041024".to_vec()),
        ..StubStore::default()
    };
    let router =
        |store: &StubStore| Router::new().route("/", handler().route_layer(once(store.clone(), "bench")));
    let (run_router, replay_router) = (router(&run), router(&replay));
    for (store, router, expected) in [(&run, &run_router, 2), (&replay, &replay_router, 1)] {
        assert_eq!(call(&runtime, router, request("/", "k", &Bytes::new())), 200);
        assert_eq!(store.commands.load(Ordering::Relaxed), expected);
    }
    let bare = Router::new().route("/", handler());
    let mut group = criterion.benchmark_group("marked");
    for length in [0, 1024, 64 * 1024, 1 << 20] {
        let body = Bytes::from(vec![b'x'; length]);
        for (name, router) in [
            ("no layer", &bare),
            ("run", &run_router),
            ("replay", &replay_router),
        ] {
            group.bench_with_input(BenchmarkId::new(name, length), &body, |bencher, body| {
                bencher.iter(|| black_box(call(&runtime, router, request("/", "k", body))));
            });
        }
    }
    group.finish();
}

fn server(criterion: &mut Criterion) {
    let Ok(address) = std::env::var("IDEM_TEST_ADDR") else {
        eprintln!("IDEM_TEST_ADDR is not set; skipping the server benchmarks");
        return;
    };
    let runtime = runtime();
    let store = RedisStore::open(format!("redis://{address}/")).expect("IDEM_TEST_ADDR is host:port");
    let token = OwnerToken::random().expect("random bytes");
    let namespace = format!("bench-{}", String::from_utf8_lossy(token.as_bytes()));
    let router = Router::new().route("/", handler().route_layer(once(store.clone(), &namespace)));
    let body = Bytes::from(vec![b'x'; 1024]);
    let number = AtomicU64::new(0);
    let fresh = || format!("{namespace}-{}", number.fetch_add(1, Ordering::Relaxed));
    let (fingerprint, minute) = ([b'f'; 64], Duration::from_secs(60));
    let begin = async |key: &str| {
        store
            .begin(
                key.as_bytes(),
                &fingerprint,
                token.as_bytes(),
                minute,
                BeginOptions::default(),
            )
            .await
    };

    let mut group = criterion.benchmark_group("server");
    group.bench_function("direct BEGIN and COMPLETE", |bencher| {
        bencher.iter(|| {
            runtime.block_on(async {
                let key = fresh();
                assert_eq!(begin(&key).await.expect("the server is reachable"), ACQUIRED);
                let done = store
                    .complete(key.as_bytes(), &fingerprint, token.as_bytes(), b"1024")
                    .await;
                assert!(done.expect("the server is reachable"));
            });
        });
    });
    group.bench_function("run", |bencher| {
        bencher.iter(|| assert_eq!(call(&runtime, &router, request("/", &fresh(), &body)), 200));
    });
    let key = fresh();
    group.bench_function("direct BEGIN", |bencher| {
        bencher.iter(|| black_box(runtime.block_on(begin(&key)).expect("the server is reachable")));
    });
    group.bench_function("replay", |bencher| {
        bencher.iter(|| assert_eq!(call(&runtime, &router, request("/", "replayed", &body)), 200));
    });
    group.finish();

    // Remove the benchmark's keys from the server.
    let caller = Principal::new("Bearer", "bench", "ada");
    let stored = |key: &str| storage_key(idem_http::STORAGE_PREFIX, &namespace, &caller, "acme", key);
    let mut delete = redis::cmd("DEL");
    delete.arg(stored("replayed"));
    for number in 0..number.load(Ordering::Relaxed) {
        let key = format!("{namespace}-{number}");
        delete.arg(stored(&key)).arg(key);
    }
    let client = redis::Client::open(format!("redis://{address}/")).expect("IDEM_TEST_ADDR is host:port");
    let mut connection = client.get_connection().expect("the server is reachable");
    delete.exec(&mut connection).expect("the server is reachable");
}

criterion_group! {
    name = layer;
    config = Criterion::default()
        .warm_up_time(Duration::from_millis(500))
        .measurement_time(Duration::from_secs(2))
        .sample_size(50);
    targets = unmarked, marked, server
}
criterion_main!(layer);
