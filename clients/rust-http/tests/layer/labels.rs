//! The name and the note of a request's record. The store follows the runtime's paused clock.

use std::future::ready;
use std::time::Duration;

use axum::{Extension, Router, routing};
use http::Request;
use idem_client::MemoryStore;
use idem_http::{Builder, Effect, Resolution};
use tokio::time::sleep;
use tower::ServiceExt;

use crate::abandoned::store;
use crate::outcomes::stored_under;
use crate::support::{
    FullResponse, RequestBody, TestStore, builder, builder_in, numbered_service, post, send,
};

const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// Lets a request fail. An unstorable response leaves its record pending.
async fn fail(layer: Builder<MemoryStore>, request: Request<RequestBody>) {
    let (service, runs) = numbered_service(layer.max_response_bytes(1));
    assert_eq!((send(&service, request).await.status, runs.count()), (500, 1));
}

fn traced(values: &[&str]) -> Request<RequestBody> {
    let mut request = post("/customers/ada", "k", "17");
    for value in values {
        let value = value.replace("ID", TRACE_ID).parse().unwrap();
        request.headers_mut().append("traceparent", value);
    }
    request
}

#[cfg(feature = "axum")]
#[tokio::test]
async fn the_name_has_the_pattern_of_a_nested_route() {
    let store = store();
    let handler = routing::post(async || Extension(Effect::Unknown));
    let route = Router::new().route(
        "/{id}",
        handler.route_layer(builder(store.clone()).build().unwrap()),
    );
    let router = Router::new().nest("/customers", route);
    router.oneshot(traced(&[])).await.unwrap();
    let record = store.record(&stored_under("k")).unwrap();
    assert_eq!(
        (&record.name[..], &record.note[..]),
        (&b"tests POST /customers/{id}"[..], &b""[..])
    );
}

#[tokio::test]
async fn a_long_namespace_leaves_room_for_a_note() {
    let layer = builder_in(store(), "n".repeat(8192)).note(|_| "t".repeat(128));
    fail(layer, traced(&["00-ID-00f067aa0ba902b7-01"])).await;
}

#[tokio::test]
async fn only_a_valid_traceparent_gives_a_trace_id() {
    for (values, is_valid) in [
        (&["00-ID-00f067aa0ba902b7-01"][..], true),
        (&["01-ID-00f067aa0ba902b7-00-later"], true),
        (&["00-ID-00f067aa0ba902b7-01-later"], false),
        (&["ff-ID-00f067aa0ba902b7-01"], false),
        (&["00-ID-0000000000000000-01"], false),
        (
            &["00-00000000000000000000000000000000-00f067aa0ba902b7-01"],
            false,
        ),
        (
            &["00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01"],
            false,
        ),
        (&["00-ID0-00f067aa0ba902b7-01"], false),
        (&["00-ID-00f067aa0ba902b7"], false),
        (&["00-ID-00f067aa0ba902b7-01"; 2], false),
    ] {
        let store = store();
        fail(builder(store.clone()), traced(values)).await;
        let note = String::from_utf8(store.record(&stored_under("k")).unwrap().note).unwrap();
        let expected = is_valid.then(|| format!("trace={TRACE_ID}"));
        assert_eq!(note, expected.unwrap_or_default(), "{values:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_resolver_gets_the_label_of_the_failed_request() {
    let store = store();
    let first = builder(store.clone()).note(|request| format!("order {}", request.body().escape_ascii()));
    fail(first, traced(&["00-ID-00f067aa0ba902b7-01"])).await;
    sleep(Duration::from_secs(120)).await;
    let layer = builder(store)
        .note(|_| "retry".to_owned())
        .resolve_abandoned(|found| {
            let label = [found.name, found.note, found.trace_id].join("|");
            ready(Resolution::Completed(FullResponse::new(label.into())))
        });
    let response = send(&numbered_service(layer).0, traced(&[])).await;
    assert_eq!(response.body, format!("tests POST|order 17|{TRACE_ID}"));
}

#[tokio::test]
async fn a_failed_or_long_note_gives_500_before_begin() {
    let notes: [(fn() -> String, _); 2] = [
        (|| "t".repeat(247), "256"),
        (|| panic!("deliberate panic"), "panicked"),
    ];
    for (note, reason) in notes {
        let store = TestStore::new();
        let (service, runs) = numbered_service(builder(store.clone()).note(move |_| note()));
        let response = send(&service, traced(&[])).await;
        assert!(
            response.status == 500 && response.detail().contains(reason),
            "{response:?}"
        );
        assert_eq!((runs.count(), store.commands().len()), (0, 0));
    }
}
