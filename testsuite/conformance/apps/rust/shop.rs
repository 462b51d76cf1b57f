//! The shop of ../README.md on axum.

use std::error::Error;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, CONTENT_LANGUAGE, CONTENT_TYPE, LOCATION, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::{Next, from_fn, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Json, Router};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use idem_client::RedisStore;
use idem_http::{AbandonedRequest, Builder, Effect, IdempotencyLayer, OperationKey, Principal, Resolution};
use serde::Deserialize;
use serde_json::{Value, json};
use tower_http::catch_panic::CatchPanicLayer;

type BoxError = Box<dyn Error + Send + Sync>;

#[derive(Clone)]
struct User(String);

#[derive(Clone)]
struct OrderId(String);

#[derive(Deserialize)]
struct Payment {
    card: String,
    cents: i64,
}

#[derive(Deserialize)]
struct Answer {
    answer: String,
    charge: String,
    status: Option<u16>,
}

enum ShopError {
    Status(StatusCode),
    Declined(String),
    ProviderDown,
    Internal(BoxError),
}

impl<E: Into<BoxError>> From<E> for ShopError {
    fn from(error: E) -> Self {
        ShopError::Internal(error.into())
    }
}

impl IntoResponse for ShopError {
    fn into_response(self) -> Response {
        let render = |status: StatusCode, code: &str| (status, Json(json!({"code": code})));
        match self {
            ShopError::Status(status) => render(status, "refused").into_response(),
            ShopError::Declined(charge) => {
                let document = json!({"code": "card_declined", "charge": charge});
                (StatusCode::PAYMENT_REQUIRED, Json(document)).into_response()
            }
            ShopError::ProviderDown => (
                Extension(Effect::None),
                render(StatusCode::SERVICE_UNAVAILABLE, "provider_down"),
            )
                .into_response(),
            ShopError::Internal(error) => {
                eprintln!("error: {error}");
                (
                    Extension(Effect::Unknown),
                    render(StatusCode::INTERNAL_SERVER_ERROR, "internal"),
                )
                    .into_response()
            }
        }
    }
}

async fn call_provider(headers: &HeaderMap, path: &str, document: Value) -> Result<Answer, ShopError> {
    let provider = headers.get("x-provider").ok_or("no provider")?.to_str()?;
    let request = Request::post(format!("{provider}{path}"))
        .header(CONTENT_TYPE, "application/json")
        .body(Body::from(document.to_string()))?;
    let response = match Client::builder(TokioExecutor::new())
        .build_http()
        .request(request)
        .await
    {
        Err(error) if error.is_connect() => return Err(ShopError::ProviderDown),
        response => response?,
    };
    let bytes: Bytes = axum::body::to_bytes(Body::new(response.into_body()), 1 << 20).await?;
    Ok(serde_json::from_slice(&bytes)?)
}

async fn pay(
    Extension(User(user)): Extension<User>,
    operation: Option<Extension<OperationKey>>,
    headers: HeaderMap,
    Json(Payment { card, cents }): Json<Payment>,
) -> Result<Response, ShopError> {
    if cents <= 0 {
        return Err(ShopError::Status(StatusCode::UNPROCESSABLE_ENTITY));
    }
    let id = operation.map_or(Ok(String::new()), |operation| operation.derive("bank"))?;
    let charge = json!({"id": id, "user": user, "card": card, "cents": cents});
    let Answer {
        answer,
        charge,
        status,
    } = call_provider(&headers, "/charges", charge).await?;
    let status = || StatusCode::from_u16(status.unwrap_or_default());
    match answer.as_str() {
        "approve" => {
            let headers = [
                (LOCATION, format!("/payments/{charge}")),
                (SET_COOKIE, format!("receipt={charge}")),
            ];
            let receipt = Json(json!({"charge": charge, "cents": cents}));
            Ok((StatusCode::CREATED, headers, Extension(OrderId(charge)), receipt).into_response())
        }
        "decline" => Err(ShopError::Declined(charge)),
        "fail" => Err(ShopError::Status(status()?)),
        "respond" => Ok((status()?, Json(json!({"charge": charge}))).into_response()),
        _ => panic!("the provider has answered {answer}"),
    }
}

async fn resolve(abandoned: AbandonedRequest) -> Resolution<Response> {
    let id = abandoned.operation.derive("bank").expect("the name is valid");
    let lookup = json!({"id": id, "user": abandoned.principal.subject(), "key": abandoned.key});
    match call_provider(abandoned.request.headers(), "/lookups", lookup).await {
        Ok(Answer { answer, charge, .. }) if answer == "charged" => {
            Resolution::Completed((StatusCode::CREATED, Json(json!({"charge": charge}))).into_response())
        }
        Ok(Answer { answer, .. }) if answer == "never-seen" => Resolution::RunAgain,
        _ => Resolution::Unknown,
    }
}

async fn set_language(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(CONTENT_LANGUAGE, HeaderValue::from_static("en"));
    response
}

async fn authenticate(mut request: Request, next: Next) -> Result<Response, ShopError> {
    let credentials = request
        .headers()
        .get(AUTHORIZATION)
        .and_then(|value| value.to_str().ok());
    let name = credentials.and_then(|credentials| credentials.strip_prefix("Bearer "));
    let name = name
        .ok_or(ShopError::Status(StatusCode::UNAUTHORIZED))?
        .to_owned();
    if request
        .headers()
        .get("x-role")
        .is_some_and(|role| role == "viewer")
    {
        return Err(ShopError::Status(StatusCode::FORBIDDEN));
    }
    let session = HeaderValue::try_from(format!("session={name}"))?;
    request.extensions_mut().insert(User(name));
    let mut response = next.run(request).await;
    response.headers_mut().append(SET_COOKIE, session);
    Ok(response)
}

async fn peek(request: Request, next: Next) -> Result<Response, ShopError> {
    let Some(mode) = request.headers().get("x-peek").cloned() else {
        return Ok(next.run(request).await);
    };
    let (parts, body) = request.into_parts();
    let bytes = axum::body::to_bytes(body, 1 << 20).await?;
    let body = if mode == "keep" {
        Body::from(bytes)
    } else {
        Body::empty()
    };
    Ok(next.run(Request::from_parts(parts, body)).await)
}

async fn log(response: Response) -> Response {
    let order = response.extensions().get::<OrderId>().map(|order| &order.0);
    eprintln!(
        "{} {:?} bytes, order {order:?}",
        response.status(),
        response.body().size_hint().exact()
    );
    response
}

fn options(store: RedisStore, route: &str) -> Builder<RedisStore> {
    let principal = |request: &Parts| {
        let User(name) = request.extensions.get()?;
        Some(Principal::new("Bearer", "", name))
    };
    let once = IdempotencyLayer::builder(store, "shop", principal, "shop")
        .key_prefix("payments:")
        .store_status(|status| status != StatusCode::LOCKED)
        .resolve_abandoned(resolve);
    match route {
        "/orders" => once.repeatable(true),
        "/tips" => once.key_required(false),
        "/transfers" => once.hold(Duration::from_secs(3)),
        _ => once,
    }
}

/// The application. It uses idemd if `IDEMD_URL` is set.
pub fn router() -> Result<Router, BoxError> {
    let store = std::env::var("IDEMD_URL")
        .ok()
        .map(|url| RedisStore::open(url.as_str()))
        .transpose()?;
    let mut router = Router::new();
    for route in ["/payments", "/orders", "/tips", "/transfers"] {
        let mut handler = post(pay).route_layer(map_response(set_language));
        if let Some(store) = &store {
            handler = handler.route_layer(options(store.clone(), route).build()?);
        }
        router = router.route(route, handler);
    }
    Ok(router
        .route_layer(from_fn(peek))
        .route_layer(from_fn(authenticate))
        .layer(CatchPanicLayer::custom(|_| {
            ShopError::from("a panic").into_response()
        }))
        .layer(map_response(log)))
}

/// Serves on a free port until the process is killed.
pub async fn serve(router: Router) -> Result<(), BoxError> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    println!("ready {}", listener.local_addr()?.port());
    Ok(axum::serve(listener, router).await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    serve(router()?).await
}
