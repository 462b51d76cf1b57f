//! Backpressure from the inner service.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response};
use http_body_util::Full;
use idem_http::Builder;
use idem_http::LayerBody;
use tower::ServiceExt;
use tower::limit::ConcurrencyLimit;
use tower::util::BoxCloneSyncService;
use tower_layer::Layer;

use crate::support::{
    FullResponse, Gate, RequestBody, Runs, Service, TestStore, builder, channel_body, numbered, panic_of,
    post, request, send, with_timeout,
};

/// A service with an inner concurrency limit. Its handler waits at a gate.
fn limited(builder: Builder<TestStore>, permits: usize) -> (Service, Arc<Gate>, Runs) {
    let (gate, runs) = (Gate::new(), Runs::default());
    let (held, counter) = (Arc::clone(&gate), runs.clone());
    let handler = tower::service_fn(move |_: Request<LayerBody<RequestBody>>| {
        let (held, counter) = (Arc::clone(&held), counter.clone());
        async move {
            let response = numbered(&counter);
            held.pass().await;
            Ok::<_, Infallible>(response)
        }
    });
    let layer = builder.build().unwrap();
    let service = BoxCloneSyncService::new(
        layer
            .layer(ConcurrencyLimit::new(handler, permits))
            .map_response(|response| response.map(crate::support::full)),
    );
    (service, gate, runs)
}

#[tokio::test]
async fn an_inner_limit_delays_only_handler_runs() {
    let store = TestStore::new();
    let (service, gate, runs) = limited(builder(store.clone()), 1);
    gate.let_one_through();
    assert_eq!(send(&service, post("/", "done", "")).await.status, 201);
    gate.wait_reached().await;
    let spawn = |key: &'static str| {
        let service = service.clone();
        tokio::spawn(async move { send(&service, post("/", key, "")).await })
    };
    let running = spawn("running");
    gate.wait_reached().await;

    let replay = send(&service, post("/", "done", "")).await;
    assert_eq!((replay.is_replay(), &replay.body[..]), (true, &b"run 1"[..]));
    assert_eq!(send(&service, post("/", "done", "other")).await.status, 409);
    assert_eq!(send(&service, post("/", "running", "")).await.status, 409);
    assert_eq!(send(&service, post("/", "", "")).await.status, 400);
    assert_eq!(send(&service, request("GET", "/", "k", "")).await.status, 405);
    let large = vec![b'x'; 100_000];
    assert_eq!(send(&service, post("/", "large", large)).await.status, 413);

    store.commands();
    let waiting = spawn("waiting");
    with_timeout(async {
        while store.commands().is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert_eq!(
        send(&service, post("/", "waiting", "")).await.status,
        409,
        "the waiting request has acquired its key"
    );
    assert_eq!(runs.count(), 2, "the waiting request has not run yet");
    gate.let_one_through();
    assert_eq!(with_timeout(running).await.unwrap().body, "run 2");
    gate.let_one_through();
    assert_eq!(with_timeout(waiting).await.unwrap().body, "run 3");
}

#[tokio::test]
async fn a_stalled_upload_holds_no_inner_permit() {
    let (service, gate, runs) = limited(builder(TestStore::new()), 1);
    let (sender, body) = channel_body();
    let mut hanging = Box::pin(service.clone().oneshot(post("/", "hanging", body)));
    assert!(crate::support::poll_once(hanging.as_mut()).await.is_none());
    gate.let_one_through();
    assert_eq!(send(&service, post("/", "k", "")).await.body, "run 1");
    drop(sender);
    gate.let_one_through();
    assert_eq!(with_timeout(hanging).await.unwrap().status(), 201);
    assert_eq!(runs.count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_handler_does_not_start_in_the_second_half_of_its_hold() {
    let store = TestStore::new();
    let limits = builder(store.clone()).hold(Duration::from_millis(50));
    let (service, _, runs) = limited(limits, 0);
    let started = tokio::time::Instant::now();
    let response = send(&service, post("/", "k", "")).await;
    assert_eq!(
        (response.status, runs.count(), started.elapsed().as_millis()),
        (503, 0, 25)
    );
    assert!(response.detail().contains("did not run"), "{}", response.detail());
    assert_eq!(store.commands(), ["BEGIN", "ABORT"], "the handler never ran");
}

/// tower requires `poll_ready` and `call` on the same clone.
#[tokio::test]
async fn poll_ready_precedes_call() {
    let store = TestStore::new();
    let layer = builder(store.clone()).build().unwrap();
    let (mut service, mut handle) =
        tower_test::mock::spawn_layer::<Request<LayerBody<RequestBody>>, Response<Full<Bytes>>, _>(layer);
    handle.allow(0);
    assert!(service.poll_ready::<Request<RequestBody>>().is_ready());
    let task = tokio::spawn(service.call(post("/", "k", "body")));
    with_timeout(async {
        while store.commands().is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    handle.allow(1);
    let (request, respond) = with_timeout(handle.next_request()).await.unwrap();
    assert_eq!(request.uri(), "/");
    let mut response = Response::new(Full::<Bytes>::from("served"));
    response
        .headers_mut()
        .insert("x-seen", HeaderValue::from_static("1"));
    respond.send_response(response);
    let response = with_timeout(task).await.unwrap().unwrap();
    assert_eq!(response.headers()["x-seen"], "1");
}

/// A service whose `poll_ready` fails or panics.
#[derive(Clone)]
enum NeverReady {
    Error,
    Panic,
}

impl tower_service::Service<Request<LayerBody<RequestBody>>> for NeverReady {
    type Response = FullResponse;
    type Error = &'static str;
    type Future = std::future::Ready<Result<FullResponse, &'static str>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), &'static str>> {
        match self {
            NeverReady::Error => Poll::Ready(Err("it will never be ready")),
            NeverReady::Panic => panic!("deliberate panic"),
        }
    }

    fn call(&mut self, _: Request<LayerBody<RequestBody>>) -> Self::Future {
        unreachable!("it was never ready")
    }
}

#[tokio::test]
async fn a_readiness_error_or_panic_propagates() {
    let store = TestStore::new();
    let layer = builder(store.clone()).build().unwrap();
    let call = |inner: NeverReady, key| with_timeout(layer.layer(inner).oneshot(post("/", key, "")));
    assert_eq!(
        call(NeverReady::Error, "k").await.unwrap_err(),
        "it will never be ready"
    );
    assert_eq!(store.commands(), ["BEGIN", "ABORT"], "the handler never ran");
    panic_of(call(NeverReady::Panic, "p")).await.unwrap();
    assert_eq!(call(NeverReady::Panic, "p").await.unwrap().status(), 409);
    assert_eq!(store.commands(), ["BEGIN"; 2]);
}
