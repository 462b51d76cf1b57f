//! The routes, the demo login, and the resolver for abandoned payments.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::extract::{Extension, Path, Query, Request, State};
use axum::http::StatusCode;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, ETAG, LOCATION, SET_COOKIE};
use axum::http::request::Parts;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use bytes::Bytes;
use idem_client::RedisStore;
use idem_http::{AbandonedRequest, IdempotencyLayer, OperationKey, Principal, Resolution};
use serde_json::{Value, json};
use tokio::time::sleep;
use tower_http::catch_panic::CatchPanicLayer;

use crate::provider::Provider;

/// The handler and the resolver must derive the same key for the provider.
const CHARGE: &str = "charge";

/// The largest response of `POST /big`. It exceeds every possible limit of the layer.
const BIG_BYTES_MAX: usize = 16 * 1024 * 1024;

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

pub(crate) fn router(once: IdempotencyLayer<RedisStore>, provider: Option<Provider>) -> Router {
    let marked = Router::new()
        .route("/payments", post(create))
        .route("/payments/{id}", put(replace).delete(remove))
        .route("/slow", post(slow))
        .route("/status", post(status))
        .route("/panic", post(panic))
        .route("/big", post(big))
        .route("/empty", post(empty))
        // With `route_layer`, requests that match no route bypass the layer.
        .route_layer(once);
    let unmarked = Router::new()
        .route("/plain", post(plain))
        .route("/runs", get(runs));
    marked
        .merge(unmarked)
        .method_not_allowed_fallback(not_allowed)
        .layer(from_fn(log_in))
        .layer(Extension(provider))
        .layer(CatchPanicLayer::custom(|_| {
            problem(StatusCode::INTERNAL_SERVER_ERROR, "the handler panicked")
        }))
        .with_state(Runs::default())
}

pub(crate) fn principal(request: &Parts) -> Option<Principal> {
    let login = request.extensions.get::<Login>()?;
    Some(Principal::new("Bearer", "demonstration", login.user.as_str()))
}

/// The tenant comes from the login, never from a header that the client controls.
pub(crate) fn tenant(request: &Parts) -> String {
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
async fn create(
    State(runs): State<Runs>,
    Extension(provider): Extension<Option<Provider>>,
    Extension(operation): Extension<OperationKey>,
    body: Bytes,
) -> Response {
    runs.start("POST /payments");
    let Some(amount) = amount(&body) else {
        return problem(
            StatusCode::BAD_REQUEST,
            "send {\"amount\":n}, with a whole number",
        );
    };
    let Some(provider) = provider else {
        return receipt(&fresh_id(), amount);
    };
    match provider
        .charge(&charge_key(&operation), &fresh_id(), amount)
        .await
    {
        Ok(id) => receipt(&id, amount),
        Err(_) => problem(StatusCode::BAD_GATEWAY, "the provider failed"),
    }
}

/// Asks the provider whether the worker that abandoned a payment charged the card.
pub(crate) async fn resolve(provider: Provider, abandoned: AbandonedRequest) -> Resolution<Response> {
    let request = &abandoned.request;
    // The provider knows nothing about the other routes.
    let ("/payments", Some(amount)) = (request.uri().path(), amount(request.body())) else {
        return Resolution::Unknown;
    };
    match provider.find(&charge_key(&abandoned.operation)) {
        Ok(Some(id)) => Resolution::Completed(receipt(&id, amount)),
        // The old worker may only be paused. Running again is safe because the provider deduplicates by key.
        Ok(None) => Resolution::RunAgain,
        Err(_) => Resolution::Unknown,
    }
}

fn receipt(id: &str, amount: u64) -> Response {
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

/// The idempotency key for the provider.
fn charge_key(operation: &OperationKey) -> String {
    operation.derive(CHARGE).expect("the name is valid")
}
