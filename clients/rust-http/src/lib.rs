//! A tower layer that runs each HTTP request once per `Idempotency-Key`, and replays the response to retries.
//!
//! ```
//! # #[cfg(feature = "axum")] mod example {
//! # #[derive(serde::Deserialize)] struct Order { card_token: String, cents: u64 }
//! # #[derive(Clone)] struct User { id: String }
//! # mod bank {
//! #     pub enum Error { Declined, Timeout }
//! #     pub async fn charge(_: &str, _: u64, _: &str, _: std::time::Duration) -> Result<String, Error> { Err(Error::Timeout) }
//! # }
//! use axum::{Extension, Json, Router, http::{StatusCode, request::Parts}, routing::post};
//! use axum::response::{IntoResponse, Response};
//! use idem_client::Store;
//! use idem_http::{ConfigError, Effect, IdempotencyLayer, OperationKey};
//! use std::time::Duration;
//!
//! async fn pay(Extension(operation): Extension<OperationKey>, Json(order): Json<Order>) -> Response {
//!     let reference = operation.derive("charge").expect("the name is valid");
//!     match bank::charge(&order.card_token, order.cents, &reference, Duration::from_secs(20)).await {
//!         Ok(receipt) => (StatusCode::CREATED, receipt).into_response(),
//!         Err(bank::Error::Declined) => StatusCode::PAYMENT_REQUIRED.into_response(),
//!         Err(_) => (StatusCode::BAD_GATEWAY, Extension(Effect::Unknown)).into_response(),
//!     }
//! }
//!
//! fn routes<S: Store>(store: S) -> Result<Router, ConfigError> {
//!     let principal = |request: &Parts| request.extensions.get::<User>().map(|user| user.id.clone());
//!     let once = IdempotencyLayer::builder(store, "shop", principal, "default") // namespace, principal, scope
//!         .wait(Duration::from_secs(25)) // a retry waits for the first request's response
//!         .build()?;
//!     Ok(Router::new().route("/payments", post(pay).route_layer(once)))
//! }
//! # }
//! ```
//!
//! After a timeout, the card may have been charged. [`Effect::Unknown`] keeps that 502 from being stored, and the request stays pending
//! until [`Builder::resolve_abandoned`] or an operator has asked the bank.
//!
//! # Vocabulary
//! * A *marked route* has the layer. Other routes are not affected.
//! * The *principal* is the authenticated subject, the *scope* is the tenant, and the *namespace* is the deployment.
//! * The *storage key* is a hash of these three and the client's key.
//! * The *fingerprint* is a hash of the request. The same key with a different fingerprint is a conflict.
//! * An *attempt* is BEGIN, the handler and COMPLETE. A *replay* sends the stored response again.
//! * A pending record has a *name*, such as `shop POST /payments/{id}`, and a [*note*](Builder::note).
//! * The *hold* is the time for which the server turns duplicates away. An operation that is still pending after it is *abandoned*.
//!
//! # Layer order
//!
//! What is inside the layer runs once, and its output is stored. What is outside runs for every request, and sees only
//! the request and the stored response. [`testing::Retry`] checks that order in your application.
//!
//! ```text
//!   tracing, panic handling
//!     response compression, request decompression
//!       authentication and authorization          run on every request, including replays
//!         ┌ IdempotencyLayer ┐
//!         │     handler      │                    runs in its own task
//!         └──────────────────┘
//! ```
//!
//! # Invariants
//! * The handler runs only after BEGIN replied `acquired`, and only once.
//! * The layer sends the response only after COMPLETE is acknowledged, unless [`Builder::store_status`],
//!   [`Builder::repeatable`] or an [`Effect`] excludes it.
//! * A failed handler leaves the record pending, and the layer logs its key. After the hold, a retry of a repeatable route runs.
//!   Otherwise [`Builder::resolve_abandoned`] or an operator decides.
//! * A lost reply leaves no record pending: the layer repeats COMPLETE, and undoes an unanswered BEGIN with ABORT.
//! * An attempt continues when its client disconnects. [`IdempotencyLayer::idle`] waits for it at shutdown.
//!
//! # Deliberately absent
//! Spooling to disk, streamed responses, lease renewal, and a default principal.
//!
//! # Features
//! With `axum` (on by default), the fingerprint includes the path prefix that a nested axum router strips, and the log
//! and the record's name have the route's pattern.
//!
//! The layer needs a tokio runtime with timers enabled.
#![forbid(unsafe_code)]

mod admission;
mod attempt;
mod body;
mod codings;
mod extensions;
mod fate;
mod fingerprint;
mod key;
mod label;
mod layer;
mod layer_body;
mod log;
mod observe;
mod operation;
mod policy;
mod principal;
mod problem;
mod resolver;
mod route;
mod scope;
mod service;
mod storable;
pub mod testing;
mod uuid;

pub use extensions::Effect;
pub use idem_client::{Encryption, KeyFile, RETENTION_CEILING, RETENTION_MAX, Resolution};
pub use idem_http_format::hash::STORAGE_PREFIX;
pub use idem_http_format::limits::{BODY_BYTES_MAX, FIELD_BYTES_MAX};
pub use key::{IDEMPOTENCY_KEY, storage_key};
pub use layer::{Builder, IdempotencyLayer};
pub use layer_body::LayerBody;
pub use operation::OperationKey;
pub use policy::{ConfigError, Profile};
pub use principal::Principal;
pub use resolver::AbandonedRequest;
pub use scope::Scope;
pub use service::{IdempotencyService, ResponseFuture};
pub use uuid::uuidv7_time;

/// Compiles the README's example as a test.
#[cfg(all(doctest, feature = "axum"))]
#[doc = include_str!("../README.md")]
struct Readme;

/// The parts that the gateway needs. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use idem_http_format::hash::GATEWAY_NAME;

    pub use crate::extensions::{Reused, Unfinished};
    pub use crate::layer::ForGateway;
    pub use crate::problem::problem_document;
}
