//! A failing callback or a wrong set-up lets no request run unprotected.

use axum::Router;
use idem_http::IdempotencyLayer;
use tower::ServiceExt;

use crate::support::{
    Runs, TestStore, builder, builder_in, collect, numbered_service, post, principal, send, tenant,
};

#[tokio::test]
async fn a_panic_before_begin_gives_500() {
    let store = TestStore::new();
    for panicking in [
        IdempotencyLayer::builder(
            store.clone(),
            "tests",
            |_| -> Option<String> { panic!("deliberate panic") },
            tenant,
        ),
        IdempotencyLayer::builder(store.clone(), "tests", principal, |_: &_| -> String {
            panic!("deliberate panic")
        }),
    ] {
        let (service, runs) = numbered_service(panicking.key_required(false));
        let response = send(&service, post("/", "k", "")).await;
        assert_eq!(
            (response.status, runs.count(), store.commands().len()),
            (500, 0, 0)
        );
        assert!(response.detail().contains("panicked"));
    }
}

#[tokio::test]
async fn a_panic_in_store_status_stores_the_response() {
    let (service, runs) =
        numbered_service(builder(TestStore::new()).store_status(|_| panic!("deliberate panic")));
    assert_eq!(send(&service, post("/", "k", "")).await.status, 201);
    assert!(send(&service, post("/", "k", "")).await.is_replay());
    assert_eq!(runs.count(), 1);
}

/// The outer layer's replays would bypass any authorization between the layers.
#[tokio::test]
async fn two_layers_with_different_settings_run_nothing() {
    let (store, runs) = (TestStore::new(), Runs::default());
    let counter = runs.clone();
    let [inner, outer] = ["inner", "outer"].map(|name| builder_in(store.clone(), name).build().unwrap());
    let handler = axum::routing::post(async move || counter.started().to_string());
    let router = Router::new()
        .route("/", handler.route_layer(inner))
        .route_layer(outer);
    let response = collect(router.oneshot(post("/", "k", "")).await.unwrap()).await;
    assert_eq!((response.status, runs.count()), (500, 0));
    assert!(response.detail().contains("two idempotency layers"));
}
