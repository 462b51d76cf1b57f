//! The test helper finds the mistakes that the layer cannot see.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, post};
use axum::{Extension, Json, Router};
use idem_client::MemoryStore;
use idem_http::testing::Retry;
use idem_http::{IdempotencyLayer, Principal};
use serde_json::json;

use crate::support::panic_of;

#[derive(Clone)]
struct HideRisk;

fn once() -> IdempotencyLayer<MemoryStore> {
    let principal = |_: &_| Some(Principal::new("", "", "ada"));
    IdempotencyLayer::new(MemoryStore::new(), "shop", principal, |_| "shop".to_owned()).unwrap()
}

async fn authorize(
    Extension(is_suspended): Extension<Arc<AtomicBool>>,
    request: Request,
    next: Next,
) -> Response {
    if is_suspended.load(Relaxed) {
        return StatusCode::FORBIDDEN.into_response();
    }
    next.run(request).await
}

async fn hide_risk(response: Response) -> Response {
    match response.extensions().get::<HideRisk>() {
        Some(_) => Json(json!({})).into_response(),
        None => response,
    }
}

/// The message of the helper's panic, if any.
async fn finding(ignored: &'static str, stack: impl FnOnce(MethodRouter) -> MethodRouter) -> Option<String> {
    let charges = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&charges);
    let pay = async move || {
        charges.fetch_add(1, Relaxed);
        (Extension(HideRisk), Json(json!({"risk": 7})))
    };
    let is_suspended = Arc::new(AtomicBool::new(false));
    let app = Router::new()
        .route("/", stack(post(pay)))
        .layer(Extension(Arc::clone(&is_suspended)));
    let retry = Retry::of(Request::post("/").body("").unwrap())
        .ignore(ignored)
        .revoke(async move || is_suspended.store(true, Relaxed));
    panic_of(retry.assert_idempotent(app, async move || counted.load(Relaxed))).await
}

#[tokio::test]
async fn the_right_order_passes() {
    let stack = |pay: MethodRouter| {
        let pay: MethodRouter = pay.route_layer(map_response(hide_risk));
        pay.route_layer(once()).route_layer(from_fn(authorize))
    };
    assert_eq!(finding("", stack).await, None);
}

#[tokio::test]
async fn an_uncovered_route_fails() {
    let found = finding("", |pay| pay.route_layer(from_fn(authorize))).await;
    assert!(found.unwrap().contains("lacks the layer"));
}

#[tokio::test]
async fn authorization_inside_fails() {
    let found = finding("", |pay| pay.route_layer(from_fn(authorize)).route_layer(once())).await;
    assert!(found.unwrap().contains("authorization must be outside"));
}

#[tokio::test]
async fn an_outer_filter_that_needs_the_handler_fails_unless_its_member_is_ignored() {
    let stack = |pay: MethodRouter| {
        pay.route_layer(once())
            .route_layer(map_response(hide_risk))
            .route_layer(from_fn(authorize))
    };
    assert!(
        finding("", stack)
            .await
            .unwrap()
            .contains("depends on the handler")
    );
    assert_eq!(finding("risk", stack).await, None);
}
