//! Test helpers: a store with fault injection, a counting handler, and request builders.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Full};
use idem_client::{Begin, BeginOptions, Error, ErrorKind, Inspection, MemoryStore, Store};
use idem_http::{Builder, IdempotencyLayer, LayerBody, Principal};
use tokio::sync::{Semaphore, mpsc};
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;
use tower_layer::Layer;

pub(crate) use axum::body::Body as RequestBody;

/// A fault to inject into a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Fault {
    #[default]
    None,
    /// The command does not reach the store.
    Unreachable,
    /// The command runs, but its reply is lost.
    ReplyLost,
    /// COMPLETE or ABORT does not run and gets the reply 0.
    Zero,
}

/// An in-memory store that records commands, and can pause or fail them.
#[derive(Clone)]
pub(crate) struct TestStore {
    pub(crate) memory: MemoryStore,
    script: Arc<Script>,
}

#[derive(Default)]
struct Script {
    commands: Mutex<Vec<&'static str>>,
    begin: Mutex<Fault>,
    complete: Mutex<Fault>,
    abort: Mutex<Fault>,
    begin_gate: Mutex<Option<Arc<Gate>>>,
    complete_gate: Mutex<Option<Arc<Gate>>>,
}

/// Pauses tasks until the test releases them. Each task adds a permit to `reached` and then takes one from `open`.
pub(crate) struct Gate {
    pub(crate) reached: Semaphore,
    pub(crate) open: Semaphore,
}

impl Gate {
    pub(crate) fn new() -> Arc<Gate> {
        Arc::new(Gate {
            reached: Semaphore::new(0),
            open: Semaphore::new(0),
        })
    }

    pub(crate) async fn pass(&self) {
        self.reached.add_permits(1);
        self.open.acquire().await.unwrap().forget();
    }

    pub(crate) async fn wait_reached(&self) {
        with_timeout(self.reached.acquire()).await.unwrap().forget();
    }

    pub(crate) fn let_one_through(&self) {
        self.open.add_permits(1);
    }
}

impl TestStore {
    pub(crate) fn new() -> TestStore {
        TestStore {
            memory: MemoryStore::new(),
            script: Arc::default(),
        }
    }

    pub(crate) fn fail_begin(&self, fault: Fault) {
        *self.script.begin.lock().unwrap() = fault;
    }

    pub(crate) fn fail_complete(&self, fault: Fault) {
        *self.script.complete.lock().unwrap() = fault;
    }

    pub(crate) fn fail_abort(&self, fault: Fault) {
        *self.script.abort.lock().unwrap() = fault;
    }

    pub(crate) fn hold_begin(&self) -> Arc<Gate> {
        let gate = Gate::new();
        *self.script.begin_gate.lock().unwrap() = Some(Arc::clone(&gate));
        gate
    }

    pub(crate) fn hold_complete(&self) -> Arc<Gate> {
        let gate = Gate::new();
        *self.script.complete_gate.lock().unwrap() = Some(Arc::clone(&gate));
        gate
    }

    pub(crate) fn hold_nothing(&self) {
        *self.script.begin_gate.lock().unwrap() = None;
        *self.script.complete_gate.lock().unwrap() = None;
    }

    /// The commands since the last call.
    pub(crate) fn commands(&self) -> Vec<&'static str> {
        std::mem::take(&mut *self.script.commands.lock().unwrap())
    }

    async fn intercept<T>(
        &self,
        name: &'static str,
        fault: &Mutex<Fault>,
        zero: T,
        run: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.script.commands.lock().unwrap().push(name);
        let fault = *fault.lock().unwrap();
        match fault {
            Fault::None => run.await,
            Fault::Unreachable => Err(Error::new(ErrorKind::Connection, "unreachable", false)),
            Fault::ReplyLost => {
                run.await?;
                Err(Error::new(ErrorKind::Timeout, "no reply", true))
            }
            Fault::Zero => Ok(zero),
        }
    }
}

impl Store for TestStore {
    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        assert!(options.hold.is_some(), "the layer always sends HOLD");
        let gate = self.script.begin_gate.lock().unwrap().clone();
        if let Some(gate) = gate {
            gate.pass().await;
        }
        let run = self.memory.begin(key, fingerprint, owner, ttl, options);
        self.intercept("BEGIN", &self.script.begin, Begin::Pending, run)
            .await
    }

    async fn complete(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        result: &[u8],
    ) -> Result<bool, Error> {
        let gate = self.script.complete_gate.lock().unwrap().clone();
        if let Some(gate) = gate {
            gate.pass().await;
        }
        let run = self.memory.complete(key, fingerprint, owner, result);
        self.intercept("COMPLETE", &self.script.complete, false, run)
            .await
    }

    async fn extend(&self, _: &[u8], _: &[u8], _: &[u8], _: Duration) -> Result<bool, Error> {
        unreachable!("the layer does not renew")
    }

    async fn inspect(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        self.script.commands.lock().unwrap().push("INSPECT");
        self.memory.inspect(key).await
    }

    async fn abort(&self, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<bool, Error> {
        let run = self.memory.abort(key, fingerprint, owner);
        self.intercept("ABORT", &self.script.abort, false, run).await
    }
}

/// Fails the test instead of letting it hang. The layer itself waits up to 30 s for COMPLETE or a resolver.
pub(crate) async fn with_timeout<T>(event: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(40), event)
        .await
        .expect("timed out")
}

/// Runs a test on a single-threaded runtime with a watchdog. [`with_timeout`] cannot fire if a task never yields.
pub(crate) fn on_one_thread<F, Fut>(test: F)
where
    F: FnOnce() -> Fut + Send + 'static,
    Fut: Future<Output = ()>,
{
    let (end, ended) = std::sync::mpsc::channel();
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(test());
        let _ = end.send(());
    });
    let waited = ended.recv_timeout(Duration::from_secs(20));
    assert_ne!(
        waited,
        Err(std::sync::mpsc::RecvTimeoutError::Timeout),
        "a task never yielded"
    );
    thread.join().unwrap();
}

/// Trusts the `x-user` header, which is acceptable only in tests.
pub(crate) fn principal(request: &Parts) -> Option<Principal> {
    Some(Principal::new(
        "test",
        "",
        request.headers.get("x-user")?.to_str().ok()?,
    ))
}

/// Trusts the `x-tenant` header, which is acceptable only in tests.
pub(crate) fn tenant(request: &Parts) -> String {
    let value = request.headers.get("x-tenant");
    value.map_or("", |value| value.to_str().unwrap()).to_owned()
}

pub(crate) fn builder<S: Store>(store: S) -> Builder<S> {
    builder_in(store, "tests")
}

/// A failed BEGIN is not repeated, so that a test of an outage gets its 503 at once.
pub(crate) fn builder_in<S: Store>(store: S, namespace: impl Into<String>) -> Builder<S> {
    IdempotencyLayer::builder(store, namespace, principal, tenant).retry_for(Duration::ZERO)
}

pub(crate) type FullResponse = Response<Full<Bytes>>;

/// Counts handler runs.
#[derive(Clone, Default)]
pub(crate) struct Runs(Arc<AtomicUsize>);

impl Runs {
    pub(crate) fn count(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }

    pub(crate) fn started(&self) -> usize {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }
}

/// Returns a different body on each run, so that tests can tell a replay from a rerun.
pub(crate) fn numbered(runs: &Runs) -> FullResponse {
    let mut response = Response::new(Full::from(format!("run {}", runs.started())));
    *response.status_mut() = StatusCode::CREATED;
    response
}

/// The service under test.
pub(crate) type Service = BoxCloneSyncService<Request<RequestBody>, FullResponse, Infallible>;

/// Wraps a handler in the layer.
pub(crate) fn marked<S, F, Fut, B>(builder: Builder<S>, handler: F) -> Service
where
    S: Store,
    F: Fn(Request<Full<Bytes>>) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = Response<B>> + Send + 'static,
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Send,
{
    let layer = builder.build().unwrap();
    let service = layer.layer(tower::service_fn(
        move |request: Request<LayerBody<RequestBody>>| {
            let response = handler(request.map(full));
            async move { Ok::<_, Infallible>(response.await) }
        },
    ));
    BoxCloneSyncService::new(service.map_response(|response| response.map(full)))
}

/// The bytes of a body that the layer has buffered.
pub(crate) fn full<B: Body>(body: LayerBody<B>) -> Full<Bytes> {
    let mut context = Context::from_waker(std::task::Waker::noop());
    match std::pin::pin!(body.collect()).poll(&mut context) {
        Poll::Ready(Ok(collected)) => Full::new(collected.to_bytes()),
        _ => panic!("the body is not buffered"),
    }
}

/// Wraps [`numbered`] in the layer.
pub(crate) fn numbered_service<S: Store>(builder: Builder<S>) -> (Service, Runs) {
    let runs = Runs::default();
    let counter = runs.clone();
    let service = marked(builder, move |_| {
        let response = numbered(&counter);
        async move { response }
    });
    (service, runs)
}

/// An authenticated POST with an idempotency key.
pub(crate) fn post(uri: &str, key: &str, body: impl Into<RequestBody>) -> Request<RequestBody> {
    request("POST", uri, key, body)
}

pub(crate) fn request(
    method: &str,
    uri: &str,
    key: &str,
    body: impl Into<RequestBody>,
) -> Request<RequestBody> {
    Request::builder()
        .method(method)
        .uri(uri)
        .header("x-user", "ada")
        .header("x-tenant", "acme")
        .header("content-type", "application/json")
        .header("idempotency-key", key)
        .body(body.into())
        .unwrap()
}

/// A fully buffered response.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct TestResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl TestResponse {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    pub(crate) fn is_replay(&self) -> bool {
        self.header("idempotent-replayed") == Some("true")
    }

    /// Parses and validates the body as a problem document.
    pub(crate) fn problem(&self) -> serde_json::Value {
        assert_eq!(
            self.header("content-type"),
            Some("application/problem+json"),
            "{self:?}"
        );
        let document: serde_json::Value = serde_json::from_slice(&self.body).unwrap();
        assert_eq!(document["status"], self.status);
        for member in ["type", "title", "detail"] {
            assert!(
                document[member].as_str().is_some_and(|text| !text.is_empty()),
                "{document}"
            );
        }
        let kind = match (document["type"] == "about:blank", self.status) {
            (false, _) => "idempotency_error",
            (true, 500..) => "api_error",
            (true, _) => "invalid_request_error",
        };
        assert_eq!(
            document["error"],
            serde_json::json!({"type": kind, "message": document["detail"]})
        );
        document
    }

    pub(crate) fn problem_type(&self) -> String {
        self.problem()["type"].as_str().unwrap().to_owned()
    }

    pub(crate) fn detail(&self) -> String {
        self.problem()["detail"].as_str().unwrap().to_owned()
    }
}

pub(crate) async fn collect<B>(response: Response<B>) -> TestResponse
where
    B: Body,
    B::Error: std::fmt::Debug,
{
    let (parts, body) = response.into_parts();
    TestResponse {
        status: parts.status.as_u16(),
        headers: parts.headers,
        body: body.collect().await.unwrap().to_bytes(),
    }
}

pub(crate) async fn send(service: &Service, request: Request<RequestBody>) -> TestResponse {
    collect(with_timeout(service.clone().oneshot(request)).await.unwrap()).await
}

/// The message of the panic that ends `future`, if any.
pub(crate) async fn panic_of(future: impl Future) -> Option<String> {
    let panic = futures_util::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(future))
        .await
        .err()?;
    let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
    Some(literal.unwrap_or_else(|| panic.downcast_ref::<String>().unwrap().clone()))
}

/// A body of unknown length whose frames come from a channel.
struct ChannelBody(mpsc::UnboundedReceiver<Frame<Bytes>>);

impl Body for ChannelBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|frame| frame.map(Ok))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}

pub(crate) fn channel_body() -> (mpsc::UnboundedSender<Frame<Bytes>>, RequestBody) {
    let (sender, frames) = mpsc::unbounded_channel();
    (sender, RequestBody::new(ChannelBody(frames)))
}

/// Starts a future without waiting for it to finish.
pub(crate) async fn poll_once<F: Future + Unpin>(mut future: F) -> Option<F::Output> {
    std::future::poll_fn(|context| match Pin::new(&mut future).poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}
