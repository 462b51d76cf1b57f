//! A demo payment service with idempotent routes.
//!
//! ```text
//! cargo run -p idem-http --example payments -- --store 127.0.0.1:6379 --listen 127.0.0.1:8080
//!
//! curl -i -X POST http://127.0.0.1:8080/payments -H 'Authorization: Bearer acme:ada' \
//!      -H 'Idempotency-Key: 8e03978e' -H 'Content-Type: application/json' -d '{"amount":5}'     # twice
//! curl http://127.0.0.1:8080/runs
//! ```
//!
//! SIGTERM and SIGINT (Ctrl-C) start a graceful shutdown. The service finishes open requests, and then waits for
//! attempts whose clients disconnected. Each step may take the response timeout plus 10 seconds.
//!
//! The demo login trusts any token. Copy only its position: outside the layer, so that it also runs on replays.

use std::collections::BTreeMap;
use std::future::IntoFuture;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::{Extension, Path, Query, Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, LOCATION, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use bytes::Bytes;
use clap::{Parser, ValueEnum};
use idem_client::RedisStore;
use idem_http::{IdempotencyLayer, Principal, Profile};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

/// The largest response of `POST /big`. It exceeds every possible limit of the layer.
const BIG_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Extra time at shutdown for storing and sending responses.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// A payment service whose requests run once.
#[derive(Parser)]
struct Flags {
    /// The idempotency store: HOST:PORT of an idemd, or a redis:// URL. It may be down at startup.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:6379")]
    store: String,
    /// Use a cluster instead of --store: the comma-separated addresses of its nodes.
    #[arg(
        long,
        value_name = "ADDRESSES",
        value_delimiter = ',',
        conflicts_with = "store"
    )]
    cluster_nodes: Vec<String>,
    /// The address to listen on; port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8080")]
    listen: SocketAddr,
    /// The status for a key that is reused with a different request: 409 (standard) or 422 (ietf).
    #[arg(long, value_enum, default_value = "standard")]
    profile: ProfileName,
    /// Maximum request body size, 1 byte to 1 MiB.
    #[arg(long, value_name = "BYTES", default_value_t = 64 * 1024)]
    max_request: usize,
    /// Maximum response body size, 1 byte to 1 MiB.
    #[arg(long, value_name = "BYTES", default_value_t = 64 * 1024)]
    max_response: usize,
    /// How long responses are kept, 1 ms to 7 days.
    #[arg(long, value_name = "MS", default_value_t = 24 * 60 * 60 * 1000)]
    retention_ms: u64,
    /// The time limit for a handler.
    #[arg(long, value_name = "MS", default_value_t = 30_000)]
    response_timeout_ms: u64,
    /// Maximum number of attempts in flight.
    #[arg(long, value_name = "N", default_value_t = 1024)]
    max_detached: usize,
    /// Separates this deployment's keys from those of other deployments.
    #[arg(long, value_name = "NAME", default_value = "payments-example")]
    namespace: String,
}

#[derive(Clone, Copy, ValueEnum)]
enum ProfileName {
    Standard,
    Ietf,
}

/// The caller's identity, set by the demo login.
#[derive(Clone)]
struct Login {
    tenant: String,
    user: String,
}

/// Counts handler runs per route. `GET /runs` shows that retries do not increase them.
#[derive(Clone, Default)]
struct Runs(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Runs {
    fn start(&self, route: &'static str) {
        *self.lock().entry(route).or_default() += 1;
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<&'static str, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    match serve(Flags::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("payments: {error}");
            ExitCode::FAILURE
        }
    }
}

fn open_store(flags: &Flags) -> Result<RedisStore, String> {
    let url = |address: &String| {
        if address.contains("://") {
            address.clone()
        } else {
            format!("redis://{address}")
        }
    };
    if flags.cluster_nodes.is_empty() {
        RedisStore::open(url(&flags.store)).map_err(|error| format!("--store: {error}"))
    } else {
        RedisStore::open_cluster(flags.cluster_nodes.iter().map(url))
            .map_err(|error| format!("--cluster-nodes: {error}"))
    }
}

async fn serve(flags: Flags) -> Result<(), Box<dyn std::error::Error>> {
    let response_timeout = Duration::from_millis(flags.response_timeout_ms);
    // Neither the store nor the layer connects yet.
    let store = open_store(&flags)?;
    let once = IdempotencyLayer::builder(store, flags.namespace, principal, tenant)
        .profile(match flags.profile {
            ProfileName::Standard => Profile::Standard,
            ProfileName::Ietf => Profile::Ietf,
        })
        .max_request_bytes(flags.max_request)
        .max_response_bytes(flags.max_response)
        .retention(Duration::from_millis(flags.retention_ms))
        .response_timeout(response_timeout)
        .max_detached(flags.max_detached)
        .challenge(HeaderValue::from_static("Bearer"))
        .build()?;

    let marked = Router::new()
        .route("/payments", post(create))
        .route("/payments/{id}", put(replace).delete(remove))
        .route("/slow", post(slow))
        .route("/status", post(status))
        .route("/panic", post(panic))
        .route("/big", post(big))
        .route("/empty", post(empty))
        // With `route_layer`, requests that match no route bypass the layer.
        .route_layer(once.clone());
    let unmarked = Router::new()
        .route("/plain", post(plain))
        .route("/runs", get(runs));
    let service = marked
        .merge(unmarked)
        .method_not_allowed_fallback(not_allowed)
        .layer(from_fn(log_in))
        .with_state(Runs::default());

    let listener = tokio::net::TcpListener::bind(flags.listen).await?;
    // Install the signal handlers first: a supervisor may send a signal as soon as it reads the address.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    println!("listening on http://{}", listener.local_addr()?);
    let (stop, stopping) = tokio::sync::oneshot::channel::<()>();
    let server = axum::serve(listener, service).with_graceful_shutdown(async {
        let _ = stopping.await;
    });
    let mut server = std::pin::pin!(server.into_future());
    tokio::select! {
        result = &mut server => return Ok(result?),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    let _ = stop.send(());
    // A stalled client must not block the shutdown.
    let served = timeout(response_timeout.saturating_add(SHUTDOWN_GRACE), server).await;
    // axum does not wait for attempts whose clients disconnected.
    let idle = timeout(response_timeout.saturating_add(SHUTDOWN_GRACE), once.idle()).await;
    match (served, idle) {
        (Ok(result), Ok(())) => Ok(result?),
        (Err(_), Ok(())) => {
            Err("all attempts finished, but some connections were still open at shutdown".into())
        }
        (_, Err(_)) => Err("some attempts did not finish; their keys stay pending".into()),
    }
}

fn principal(request: &Parts) -> Option<Principal> {
    let login = request.extensions.get::<Login>()?;
    Some(Principal::new("Bearer", "demonstration", login.user.as_str()))
}

/// The tenant comes from the login, never from a header that the client controls.
fn tenant(request: &Parts) -> String {
    let login = request.extensions.get::<Login>();
    login.map(|login| login.tenant.clone()).unwrap_or_default()
}

/// Parses `Authorization: Bearer TENANT:USER`. Missing or empty values pass through, to show how the layer rejects them.
async fn log_in(mut request: Request, next: Next) -> Response {
    let login = request
        .headers()
        .get(AUTHORIZATION)
        .and_then(|value| value.to_str().ok()?.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Bearer"))
        .and_then(|(_, token)| token.split_once(':'))
        .map(|(tenant, user)| Login {
            tenant: tenant.to_owned(),
            user: user.to_owned(),
        });
    if let Some(login) = login {
        request.extensions_mut().insert(login);
    }
    next.run(request).await
}

/// The router adds `Allow` with the methods of the route.
async fn not_allowed() -> Response {
    problem(StatusCode::METHOD_NOT_ALLOWED, "this method is not allowed here")
}

/// Takes raw bytes, so that a request with invalid JSON also counts as a run.
async fn create(State(runs): State<Runs>, body: Bytes) -> Response {
    runs.start("POST /payments");
    let Some(amount) = amount(&body) else {
        return problem(
            StatusCode::BAD_REQUEST,
            "send {\"amount\":n}, with a whole number",
        );
    };
    let id = fresh_id();
    let headers = [
        (LOCATION, format!("/payments/{id}")),
        (ETAG, format!("\"{id}\"")),
        // The layer does not store this header, so a replay cannot leak the session.
        (SET_COOKIE, format!("session={}; HttpOnly; Path=/", fresh_id())),
    ];
    (
        StatusCode::CREATED,
        headers,
        Json(json!({ "id": id, "amount": amount })),
    )
        .into_response()
}

async fn replace(State(runs): State<Runs>, Path(id): Path<String>, body: Bytes) -> Response {
    runs.start("PUT /payments/{id}");
    match amount(&body) {
        Some(amount) => Json(json!({ "id": id, "amount": amount, "version": fresh_id() })).into_response(),
        None => problem(
            StatusCode::BAD_REQUEST,
            "send {\"amount\":n}, with a whole number",
        ),
    }
}

async fn remove(State(runs): State<Runs>, Path(id): Path<String>) -> Response {
    runs.start("DELETE /payments/{id}");
    Json(json!({ "id": id, "deleted": fresh_id() })).into_response()
}

/// `?ms=n`
async fn slow(State(runs): State<Runs>, Query(query): Query<BTreeMap<String, u64>>) -> Response {
    runs.start("POST /slow");
    let ms = query.get("ms").copied().unwrap_or(1000);
    sleep(Duration::from_millis(ms)).await;
    Json(json!({ "slept_ms": ms, "run": fresh_id() })).into_response()
}

/// `?code=n`
async fn status(State(runs): State<Runs>, Query(query): Query<BTreeMap<String, u16>>) -> Response {
    runs.start("POST /status");
    match query.get("code").map(|code| StatusCode::from_u16(*code)) {
        Some(Ok(status)) => (
            status,
            Json(json!({ "code": status.as_u16(), "run": fresh_id() })),
        )
            .into_response(),
        _ => problem(StatusCode::BAD_REQUEST, "code must be 100 to 999"),
    }
}

async fn panic(State(runs): State<Runs>) -> Response {
    runs.start("POST /panic");
    panic!("deliberate panic");
}

/// `?bytes=n`
async fn big(State(runs): State<Runs>, Query(query): Query<BTreeMap<String, usize>>) -> Response {
    runs.start("POST /big");
    let bytes = query.get("bytes").copied().unwrap_or(1024 * 1024);
    if bytes > BIG_BYTES_MAX {
        return problem(StatusCode::BAD_REQUEST, "bytes must be at most 16777216");
    }
    ([(CONTENT_TYPE, "text/plain")], "x".repeat(bytes)).into_response()
}

async fn empty(State(runs): State<Runs>) -> StatusCode {
    runs.start("POST /empty");
    StatusCode::NO_CONTENT
}

async fn plain(State(runs): State<Runs>, login: Option<Extension<Login>>) -> Response {
    if login.is_none() {
        return problem(StatusCode::UNAUTHORIZED, "log in");
    }
    runs.start("POST /plain");
    Json(json!({ "run": fresh_id() })).into_response()
}

async fn runs(State(runs): State<Runs>) -> Json<BTreeMap<&'static str, u64>> {
    Json(runs.lock().clone())
}

fn amount(body: &[u8]) -> Option<u64> {
    serde_json::from_slice::<Value>(body)
        .ok()?
        .get("amount")?
        .as_u64()
}

/// 128 random bits, so that each run has a different response.
fn fresh_id() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system supplies random bytes");
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn problem(status: StatusCode, detail: &str) -> Response {
    let document = json!({
        "type": "about:blank",
        "title": status.canonical_reason().unwrap_or("Error"),
        "status": status.as_u16(),
        "detail": detail,
    });
    (
        status,
        [(CONTENT_TYPE, "application/problem+json")],
        document.to_string(),
    )
        .into_response()
}
